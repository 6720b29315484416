// The Health screen, and the buttons of dialogs.

import assert from "node:assert/strict";
import type { Page } from "playwright-core";
import { checkScreen } from "../browser";
import { go, openService, press, see } from "../user";

async function buttonsStayInPlace(page: Page) {
  await openService(page, "team_web");
  const position = (name: string) => page.getByRole("button", { name, exact: true }).last().boundingBox();
  await press(page, "Scale");
  await page.getByLabel("Replicas").fill("99999999");
  const before = await position("Cancel");
  await press(page, "Scale");
  await page.getByRole("dialog").getByRole("alert").waitFor();
  assert.deepEqual(await position("Cancel"), before);
  await checkScreen(page, "dialog");
  await press(page, "Cancel");
}

export async function admin(page: Page) {
  await go(page, "Health");
  await see(page, "2 services");
  await buttonsStayInPlace(page);
}

export async function deployer(page: Page) {
  await go(page, "Health");
  await see(page, "1 service");
}
