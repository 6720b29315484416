// The loss of one manager, and then of the quorum. This area runs last, and does not restore the cluster.

import assert from "node:assert/strict";
import type { Page } from "playwright-core";
import { checkScreen, netctl, withPage } from "../browser";
import { confirm, labctl, openService, press, see, socketOf } from "../user";

const connectedTo = (page: Page, host: RegExp) => page.getByRole("banner").getByText(host).waitFor();

async function scaleThroughAnotherManager(page: Page, replicas: string) {
  await connectedTo(page, /on h[23]/);
  await openService(page, "team_web");
  await press(page, "Scale");
  await page.getByLabel("Replicas").fill(replicas);
  await confirm(page, "1 task will start", "Scale");
  await page.locator(".heading .badge", { hasText: `/${replicas}` }).waitFor();
  assert.match(await netctl("-H", socketOf("h3"), "service", "inspect", "team_web"), RegExp(`"Replicas": ${replicas}`));
}

async function expectStaleService(page: Page) {
  await see(page, /Stale data from \d\d:\d\d:\d\d/);
  await page.locator("main.stale").getByLabel("Current tasks").waitFor();
  assert(await page.getByRole("button", { name: "Scale" }).isDisabled());
}

export async function admin(page: Page) {
  await connectedTo(page, /on h1/);
  await labctl("kill", "h1");
  await scaleThroughAnotherManager(page, "2");
}

export async function deployer(page: Page) {
  await scaleThroughAnotherManager(page, "3");
  // Without a leader, a manager rejects users, but continues to send its last state to root.
  await withPage({ flags: ["--write"], env: { DOCKER_HOST: socketOf("h3") } }, async (root) => {
    await openService(root, "team_web");
    await press(root, "Restart");
    await root.getByRole("dialog").waitFor();
    await labctl("kill", "h2");
    await expectStaleService(root);
    assert(await root.getByRole("dialog").getByRole("button", { name: "Restart" }).isDisabled());
  });
  await expectStaleService(page);
  await checkScreen(page, "stale");
}
