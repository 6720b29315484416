// The notification targets on the Cluster screen.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import type { Page } from "playwright-core";
import { checkScreen, setting, withPage } from "../browser";
import { confirm, createUser, go, press, row, see } from "../user";

const heading = (page: Page) => page.getByRole("heading", { name: "Notifications", exact: true });

async function fillTarget(page: Page, name: string, url: string, format: string) {
  await press(page, "Add a target");
  await page.getByLabel("Name", { exact: true }).fill(name);
  await page.locator("input[type=password]").fill(url);
  await page.getByLabel("Format").selectOption(format);
}

async function reader(page: Page) {
  await page.getByRole("link", { name: "View notification targets" }).click();
  await row(page, "alive", "Heartbeat", "failing").waitFor();
  assert.equal(await page.getByRole("button").count(), 0);
  await page.route("**/shoal/notify", (route) => route.fulfill({ status: 404 })); // an older daemon
  await heading(page).waitFor({ state: "detached" });
}

export async function admin(page: Page) {
  const paths: unknown[] = [];
  const receiver = createServer(({ url }, response) => {
    paths.push(url);
    response.writeHead(url === "/s3cret" ? 200 : 404, { Connection: "close" }).end();
  });
  await once(receiver.listen(0, setting("OUTSIDE")).unref(), "listening");
  const server = `http://${setting("OUTSIDE")}:${(receiver.address() as AddressInfo).port}`;

  await go(page, "Cluster");
  await fillTarget(page, "alive", `${server}/missing`, "Heartbeat");
  await confirm(page, "periodically", "Add");
  await fillTarget(page, "chat", ` ${server}/s3cret `, "Detect from the URL");
  await page.getByLabel("Stacks").fill("team  shop,");
  await checkScreen(page, "notification-add");
  await confirm(page, "these stacks", "Add");
  await row(page, "chat", "JSON", server, "team, shop", "active").waitFor();
  assert.doesNotMatch(await page.content(), /s3cret/);

  await press(page, "Test chat");
  await press(page, "Send");
  await confirm(page, "accepted the request", "Close");
  assert(paths.includes("/s3cret"));
  await press(page, "Test alive");
  await press(page, "Send");
  await confirm(page, "failed to notify alive", "Cancel");
  await withPage({ flags: ["--write"], env: await createUser(setting("LAB"), "rita", "--role", "reader") }, reader);

  await press(page, "Mute chat");
  await confirm(page, "no messages", "Mute");
  await row(page, "chat", "muted until").scrollIntoViewIfNeeded();
  await checkScreen(page, "notifications");
  await press(page, "Unmute chat");
  await confirm(page, "messages again", "Unmute");
  await row(page, "chat", "active").waitFor();

  await press(page, "Remove alive");
  await confirm(page, "report the cluster as down", "Remove");
  await press(page, "Remove chat");
  await confirm(page, "undelivered messages", "Remove");
  await see(page, "No targets.");
  receiver.close();
}

export async function deployer(page: Page) {
  const requests: string[] = [];
  page.on("request", (r) => r.url().includes("/shoal/notify") && requests.push(r.url()));
  await go(page, "Cluster");
  await page.reload({ waitUntil: "networkidle" }); // the role is unknown at first
  await see(page, "dana");
  await page.getByRole("heading", { name: "Cluster" }).waitFor();
  assert.deepEqual([await heading(page).count(), requests], [0, []]);
}
