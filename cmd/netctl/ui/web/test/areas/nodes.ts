// Node labels, promotion and demotion, and the join command.

import assert from "node:assert/strict";
import type { Page } from "playwright-core";
import { checkScreen, netctl } from "../browser";
import { confirm, go, hostile, inspect, press, see } from "../user";

const labels = async () => new Map(Object.entries((await inspect("node", "h4")).Spec.Labels));

async function openNode(page: Page, name: string) {
  await go(page, "Cluster");
  await page.getByRole("link", { name, exact: true }).click();
  await page.getByRole("heading", { name: "Labels", exact: true }).waitFor();
}

async function editLabels(page: Page) {
  const idle = ["--detach", "--no-resolve-image", "--replicas", "0", "--constraint", "node.labels.disk == ssd"];
  await netctl("service", "create", "--name", "constrained", ...idle, "shoal/whoami");
  await openNode(page, "h4");
  await press(page, "Edit labels");
  const added = new Map([
    ["disk", "ssd"],
    ["__proto__", hostile],
  ]);
  for (const [i, [name, value]] of [...added].entries()) {
    await page.getByLabel(`Name of label ${i + 1}`).fill(name);
    await page.getByLabel(`Value of label ${name}`).fill(`${value} `);
    await press(page, "Add label");
  }
  await checkScreen(page, "node-labels");
  await netctl("node", "update", "--label-add", "concurrent=1", "h4");
  await confirm(page, "The constraints of constrained use it", "Save");
  assert.deepEqual(await labels(), new Map([...added, ["concurrent", "1"]]));
  await see(page, hostile);
  await checkScreen(page, "node");

  await press(page, "Edit labels");
  for (const name of [...added.keys(), "concurrent"]) await press(page, `Remove label ${name}`);
  await confirm(page, "The label disk will be removed", "Save");
  assert.deepEqual(await labels(), new Map());
  await netctl("service", "rm", "constrained");
}

async function changeRole(page: Page) {
  await press(page, "Promote");
  await confirm(page, "An even number of managers", "Promote");
  assert((await inspect("node", "h4")).ManagerStatus);
  await press(page, "Demote");
  await confirm(page, "3 managers with a quorum of 2", "Demote");
  assert.equal((await inspect("node", "h4")).Spec.Role, "worker");

  await openNode(page, "h1");
  await press(page, "Demote");
  await see(page, "The web UI is connected to this manager");
  await press(page, "Cancel");
}

async function showJoinCommand(page: Page) {
  const expected = async (role: string) =>
    `netctl ${/swarm join --token .*/.exec(await netctl("swarm", "join-token", role))}`;
  await go(page, "Cluster");
  await press(page, "Add a node");
  const shown = page.getByRole("dialog").locator("pre");
  for (const role of ["worker", "manager"]) {
    await page.getByLabel("Role").selectOption(role);
    await shown.getByText("•••").waitFor();
    await press(page, "Show token");
    await shown.getByText("•••").waitFor({ state: "detached" });
    assert.equal(await shown.innerText(), await expected(role));
  }
  await checkScreen(page, "join");
  await page.context().grantPermissions(["clipboard-read", "clipboard-write"]);
  await press(page, "Copy command");
  await confirm(page, "in the clipboard", "Close");
  assert.equal(await page.evaluate(() => navigator.clipboard.readText()), await expected("manager"));
}

export async function admin(page: Page) {
  await editLabels(page);
  await changeRole(page);
  await showJoinCommand(page);
}

export async function deployer(page: Page) {
  const buttons = page.getByRole("button", { name: /Add a node|Edit labels|Promote|Demote/ });
  await netctl("node", "update", "--label-add", `zone=${hostile}`, "h4");
  await openNode(page, "h4");
  await see(page, hostile);
  assert.equal(await buttons.count(), 0);
  await netctl("node", "update", "--label-rm", "zone", "h4");
  await go(page, "Cluster");
  await page.getByRole("heading", { name: "Cluster" }).waitFor();
  assert.equal(await buttons.count(), 0);
  const request = async () => (await fetch("ui/join/worker", { headers: { "Shoal-Page": "1" } })).status;
  assert.equal(await page.evaluate(request), 403);
}
