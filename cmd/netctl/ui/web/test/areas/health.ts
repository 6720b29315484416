// The cards of the Health screen, the size of the first screen, and the buttons of dialogs.

import assert from "node:assert/strict";
import type { Page } from "playwright-core";
import { checkScreen, downloadedKB, netctl, withPage } from "../browser";
import { go, openService, press } from "../user";

async function buttonsStayInPlace(page: Page) {
  await openService(page, "team_web");
  const position = () => page.getByRole("button", { name: "Cancel" }).boundingBox();
  await press(page, "Scale");
  await page.getByLabel("Replicas").fill("99999999");
  const before = await position();
  await press(page, "Scale");
  await page.getByRole("dialog").getByRole("alert").waitFor();
  assert.deepEqual(await position(), before);
}

const portCard = (page: Page) => page.locator(".problem", { hasText: "Each of 4 nodes cannot publish a port" });

export async function admin(page: Page) {
  // On every node, shoald itself listens on this port.
  await netctl("service", "create", "-d", "--name", "foreign-port", "-p", "2376:80", "--replicas", "0", "shoal/whoami");
  await go(page, "Health");
  const card = portCard(page);
  await card.getByRole("link", { name: "h4" }).waitFor();
  await withPage({}, async (first) => {
    await portCard(first).waitFor();
    const size = await downloadedKB(first);
    console.log(`the first screen loads ${size} kB`);
    assert(size > 10 && size <= 60);
  });
  const fontSize = (of: string) => card.locator(of).evaluate((e) => Number.parseFloat(getComputedStyle(e).fontSize));
  assert((await fontSize(".reason")) > (await fontSize(".advice")));
  await checkScreen(page, "health-nodes");
  await buttonsStayInPlace(page);
  await checkScreen(page, "dialog");
  await press(page, "Cancel");
}

export async function deployer(page: Page) {
  await go(page, "Health");
  await portCard(page).getByText("only users with the admin or reader role").waitFor();
  await page.getByRole("link", { name: "1 service" }).waitFor();
  await netctl("service", "rm", "foreign-port");
  await buttonsStayInPlace(page);
  await press(page, "Cancel");
}
