// The Resources screen: volumes, their moves, images and networks.

import assert from "node:assert/strict";
import type { Page } from "playwright-core";
import { checkScreen, eventually, netctl, netctlWithInput, withPage } from "../browser";
import { confirm, go, on, press, row, see, socketOf } from "../user";

const tab = (page: Page, name: string) => page.locator(".tabs").getByRole("link", { name }).click();
const words = (text: string) => text.split(" ");

const long = "v".repeat(200);
const emptyTar = "\0".repeat(1024);

const importImage = (host: string, name: string) =>
  netctlWithInput(emptyTar, "-H", socketOf(host), "image", "import", "--change", `LABEL name=${name}`, "-", name);

async function create() {
  await Promise.all([
    ...["constructor", long].map((name) => on("h4", "volume", "create", name)),
    on("h4", "volume", "create", "idle-2"),
    on("h4", "network", "create", "constructor"),
    netctl("network", "create", "--driver", "overlay", "foreign-spare"),
    ...["spare:1", "spare:2", "idle:1", "idle:2"].map((name) => importImage("h4", name)),
    importImage("h3", "spare:3"),
    // As process 1, sleep ignores SIGTERM. A move therefore waits until the test kills the container.
    netctl(
      ...words("service create --quiet --no-resolve-image --name db --label shoal.volume=stay --update-monitor 1ms"),
      ...words("--constraint node.role==manager --stop-grace-period 10m --mount src=dbdata,dst=/data busybox"),
      ...["sh", "-c", "echo kept > /data/file; exec sleep 9999"],
    ),
    netctl(
      ...words("service create --detach --no-resolve-image --name idle --replicas 0"),
      ...words("--mount src=idle-{{.Task.Slot}},dst=/data idle:1"),
    ).then(() => netctl(...words("service update --detach --no-resolve-image --image idle:2 idle"))),
  ]);
}

async function volumes(page: Page) {
  await tab(page, "Volumes");
  await row(page, "dbdata").getByText("5 B").waitFor();
  await row(page, "team_data").getByRole("link", { name: "team_web" }).waitFor();
  await row(page, "idle-2").getByRole("link", { name: "idle" }).waitFor();
  assert.equal(
    await row(page, /dbdata|idle-2|team_data/)
      .getByRole("button", { name: "Remove" })
      .count(),
    0,
  );
  await press(page, "Remove constructor on h4");
  await confirm(page, /all its data will be deleted/, "Delete the data");
  assert.doesNotMatch(await on("h4", "volume", "ls"), /constructor/);

  // A service that appears while the dialog is open protects the volume.
  await press(page, `Remove ${long} on h4`);
  await netctl(...words(`service update --detach --mount-add src=${long},dst=/long idle`));
  await press(page, "Delete the data");
  await see(page, "The volume is now in use");
  await press(page, "Cancel");
}

async function move(page: Page) {
  const from = (await netctl("service", "ps", "--format", "{{.Node}}", "db")).trim();
  const to = from === "h3" ? "h2" : "h3";
  await press(page, `Move dbdata on ${from}`);
  await page.getByLabel("To node").selectOption({ label: "h4" });
  await see(page, /These tasks will stop.*: db\.1\./);
  await press(page, "Move");
  await see(page, "node h4 cannot run");
  await checkScreen(page, "move-dialog");
  await page.getByLabel("To node").selectOption({ label: to });
  await confirm(page, /will be copied/, "Move");
  await see(page, "Stopping the tasks");
  await page.reload();
  await see(page, "Stopping the tasks");
  await row(page, "dbdata").getByText("moving").first().waitFor();
  await checkScreen(page, "volumes");
  await netctl("service", "scale", "--detach", "db=0");
  await press(page, "Abort the move of dbdata");
  await confirm(page, /will delete its partial copy/, "Abort the move");
  await see(page, `The volume is still on ${from}`);
  await on(from, "kill", (await on(from, "ps", "--quiet", "--filter", "name=^db.1")).trim());

  // The nodes clean up after the aborted move first.
  await eventually(async () => {
    await page.keyboard.press("Escape");
    await press(page, `Move dbdata on ${from}`);
    await page.getByRole("dialog").waitFor();
    assert.match(await page.getByRole("dialog").innerText(), /no task will stop/);
    await page.getByLabel("To node").selectOption({ label: to });
    await press(page, "Move");
    await page.locator("dialog:not(:has([role=alert]))").waitFor({ state: "detached" });
    assert.equal(await page.getByRole("dialog").count(), 0);
  });
  await see(page, `The volume is now on ${to}`);
  await page.getByRole("button", { name: /^Remove dbdata\.moved-/ }).click();
  await confirm(page, /\(5 B\) will be deleted/, "Delete the data");
  assert.doesNotMatch(await on(from, "volume", "ls"), /dbdata/);
  assert.match(await netctl("volume", "export", "dbdata"), /kept/);
  return to;
}

/** A constraint sends two services away from their data. The first switches back, and the second keeps its new copy. */
async function olderCopies(page: Page) {
  const names = ["back", "keep"];
  const nodeOf = (name: string) =>
    netctl(...words(`service ps --filter desired-state=running --format {{.Node}}:{{.CurrentState}} ${name}`));
  const runsOn = (name: string, host: string) =>
    eventually(async () => assert.match(await nodeOf(name), new RegExp(`^${host}:Running`)));
  await Promise.all(
    names.map(async (name) => {
      await netctl(
        ...words(`service create --detach --no-resolve-image --name ${name} --constraint node.hostname==h4`),
        ...words(`--stop-grace-period 1ms --mount src=${name}-data,dst=/data busybox busybox sleep 9999`),
      );
      await runsOn(name, "h4");
      const update = (flags: string) => netctl(...words(`service update --detach --no-resolve-image ${flags} ${name}`));
      await update("--constraint-rm node.hostname==h4 --constraint-add node.hostname==h3");
      await runsOn(name, "h3");
      await update("--constraint-rm node.hostname==h3");
    }),
  );
  await go(page, "Health");
  const errors = page.locator(".problem.error").filter({ hasText: "its older data is on h4" });
  await errors.nth(1).waitFor();
  assert.doesNotMatch(await errors.first().locator(".advice").innerText(), /netctl volume/);
  await withPage({}, async (readOnly) => {
    await see(readOnly, "run netctl volume release --from h4 keep-data");
    assert.equal(await readOnly.getByRole("button").count(), 0);
  });
  await press(page, "Keep the new copy of keep-data");
  await confirm(page, "older copy on h4 will be released", "Keep the new copy");
  await press(page, "Switch to the older copy of back-data");
  await confirm(page, "will stop on h3, and start on h4", "Switch");
  await eventually(async () => assert.equal(await errors.count(), 0));
  await Promise.all([runsOn("back", "h4"), runsOn("keep", "h3")]);
  await netctl("service", "rm", ...names);
  for (const host of ["h3", "h4"]) {
    for (const name of names) await eventually(() => on(host, "volume", "rm", `${name}-data`)); // no copy was lost
  }
}

async function images(page: Page) {
  await tab(page, "Images");
  await row(page, "idle:2").getByRole("link", { name: "idle" }).waitFor();
  assert.equal(await row(page, "idle:2").getByRole("button").count(), 0);
  await row(page, "idle:1").getByText("(rollback)").waitFor();
  await checkScreen(page, "images");
  await press(page, "Remove spare:1");
  await confirm(page, "1 unused image will be removed from h4", "Remove");
  assert.doesNotMatch(await on("h4", "images", "--format", "{{.Repository}}:{{.Tag}}"), /spare:1/);
  await press(page, "Remove unused images");
  await importImage("h4", "spare:new"); // the dialog has not counted this image
  await page.getByRole("dialog").getByLabel("Node").selectOption({ label: "h4" });
  await confirm(page, /will be removed from h4\./, "Remove");
  const left = await on("h4", "images", "--format", "{{.Repository}}:{{.Tag}}");
  assert.deepEqual(left.match(/(idle|spare):\w+/g)?.sort(), ["idle:1", "idle:2", "spare:new"]);
  assert.match(await on("h3", "images"), /spare/);
}

async function networks(page: Page) {
  await tab(page, "Networks");
  await row(page, "team_default").getByRole("link", { name: "h2" }).waitFor();
  assert.equal(
    await row(page, /team_default|ingress/)
      .getByRole("button")
      .count(),
    0,
  );
  await checkScreen(page, "networks");
  await press(page, "Remove constructor on h4");
  await confirm(page, "removed from h4", "Remove");
  await row(page, "foreign-spare").getByText("0 in use", { exact: true }).waitFor();
  await press(page, "Remove foreign-spare");
  await confirm(page, "removed from the cluster", "Remove");
  assert.doesNotMatch((await on("h4", "network", "ls")) + (await netctl("network", "ls")), /constructor|spare/);
}

export async function admin(page: Page) {
  await create();
  await go(page, "Resources");
  await images(page);
  await networks(page);
  await volumes(page);
  const node = await move(page);
  await netctl("service", "rm", "db", "idle");
  await press(page, "Refresh");
  await press(page, `Release dbdata on ${node}`); // the binding outlives its service
  await confirm(page, "No data is deleted", "Release");
  await press(page, `Remove dbdata on ${node}`);
  await confirm(page, /will be deleted/, "Delete the data");
  assert.doesNotMatch(await on(node, "volume", "ls"), /dbdata/);
  await go(page, "Events");
  for (const text of ["Started the move", "Aborted the move", "Released the copy"]) {
    await row(page, "dbdata", text, "anna").first().waitFor();
  }
  await row(page, "dbdata", new RegExp(`Completed the move from h. to ${node}`), "Shoal").waitFor();
  await olderCopies(page);
  await Promise.all([
    on("h4", "volume", "rm", "idle-2", long),
    on("h4", "image", "rm", "idle:1", "idle:2", "spare:new"),
    on("h3", "image", "rm", "spare:3"),
  ]);
}

export async function deployer(page: Page) {
  await go(page, "Events");
  await row(page, "team_web").first().waitFor();
  assert.equal(await row(page, "dbdata").count(), 0);
  await go(page, "Resources");
  await see(page, "not the volumes and images");
  await row(page, "team_default").getByRole("link", { name: "team_web" }).waitFor();
  await row(page, "team_default")
    .getByText(/^[1-9]\d* in use/)
    .waitFor();
  assert.deepEqual(await page.locator(".tabs").getByRole("link").allInnerTexts(), ["Networks"]);
  assert.equal(await page.getByRole("table").getByRole("button").count(), 0);
  for (const path of ["ui/volumes", "ui/volumes/sizes", "ui/images"]) {
    const status = await page.evaluate(
      async (to) => (await fetch(to, { headers: { "Shoal-Page": "1" } })).status,
      path,
    );
    assert.equal(status, 403, path);
  }
}
