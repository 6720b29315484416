// The Settings and Edit tabs of a service, and the check of a new image.

import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import type { Page } from "playwright-core";
import { checkScreen, netctl, setting } from "../browser";
import { confirm, hostile, inspect, openService, press, see } from "../user";

/** The service has no replicas, so no node pulls the images that it is updated to. */
const name = "team_edited";

const specOf = async (service: string) => (await inspect("service", service)).Spec;
const openTab = (page: Page, tab: string) => page.getByRole("link", { name: tab, exact: true }).click();
const fill = (page: Page, label: string, text: string) => page.getByLabel(label, { exact: true }).fill(text);
const assertNoSecret = async (page: Page) => assert.doesNotMatch(await page.innerText("main"), /hunter2/);

function createService() {
  const flags = {
    env: ["Z=1", "UNSET_IN_TEST", "LINES=a\r\nb", "DB_PASSWORD=hunter2", `constructor=${hostile}`],
    label: ["com.docker.stack.namespace=team", "shoal.allow.from=stack", "<img/>a/b?#%=1"],
    network: ["name=team_default,alias=shop"],
    publish: ["18342:80"],
    "limit-memory": ["123456789"],
    "limit-pids": ["50"],
    "health-cmd": ["redis-cli -a hunter2 ping"],
    "health-interval": ["90s"],
    replicas: ["0"],
  };
  const args = Object.entries(flags).flatMap(([flag, values]) => values.map((value) => `--${flag}=${value}`));
  return netctl("service", "create", "-d", "--no-resolve-image", "--name", name, ...args, "shoal/whoami", "a b", "c");
}

async function showsSettings(page: Page) {
  await openTab(page, "Settings");
  const section = (title: string) => page.locator("section", { has: page.getByRole("heading", { name: title }) });
  for (const [title, hasText] of Object.entries({
    Command: "'a b' c",
    Networks: /team_default.*virtual IP 10\.[\d.]+\saliases shop/,
    Ports: "18342→80/tcp",
    "Network policy": "shoal.allow.from",
    "Health check": "1 min 30 s",
    "Rollback policy": /Monitor5 s.*pause/,
    "Restart policy": /any.*5 s/,
  })) {
    await section(title).filter({ hasText }).waitFor();
  }
  await assertNoSecret(page);
  await checkScreen(page, "service-settings");
}

async function edits(page: Page) {
  await openTab(page, "Edit");
  await fill(page, "Value of variable Z", hostile);
  await press(page, "Add label");
  await fill(page, "Name of label 3", "__proto__");
  await fill(page, "Memory reservation", "64");
  await press(page, "Preview changes");
  await see(page, "add a unit, such as 64M");
  await fill(page, "Memory reservation", "1k");
  await press(page, "Preview changes");
  await see(page, "the managers rejected the change");
  await fill(page, "Memory reservation", "64 MiB");
  await press(page, "Preview changes");
  await page.locator("ins", { hasText: "memory: 64m" }).waitFor();
  await see(page, "The next deployment of the stack team overwrites this edit");
  await assertNoSecret(page);
  assert.equal(await page.getByRole("textbox", { name: "Value of variable DB_PASSWORD" }).count(), 0);
  await checkScreen(page, "service-edit");

  await netctl("service", "update", "-d", "--label-add", "concurrent=1", name);
  const expected = await specOf(name);
  await press(page, "Apply");
  await see(page, "The service has changed after the preview");
  await press(page, "Preview changes");
  await press(page, "Apply");
  await see(page, "The changes were applied.");
  const { ContainerSpec: container, Resources: resources } = expected.TaskTemplate;
  container.Env = container.Env.map((text: string) => (text === "Z=1" ? `Z=${hostile}` : text));
  resources.Reservations = { MemoryBytes: 64 << 20 };
  expected.Labels = Object.fromEntries([...Object.entries(expected.Labels), ["__proto__", ""]]);
  assert.deepEqual(await specOf(name), expected);
  await press(page, "Show value of variable DB_PASSWORD");
  assert.equal(await page.getByRole("textbox", { name: "Value of variable DB_PASSWORD" }).inputValue(), "hunter2");
}

const digestOf = (text: string) => `sha256:${createHash("sha256").update(text).digest("hex")}`;
const config = JSON.stringify({ architecture: "amd64", os: "linux" });
const mediaType = "application/vnd.oci.image.manifest.v1+json";
const manifest = JSON.stringify({
  schemaVersion: 2,
  mediaType,
  config: { mediaType: "application/vnd.oci.image.config.v1+json", digest: digestOf(config), size: config.length },
  layers: [],
});

/** Serves the image web:1. The repository "private" requires credentials. */
function createRegistry() {
  const files = new Map([
    ["/v2/web/manifests/1", manifest],
    [`/v2/web/manifests/${digestOf(manifest)}`, manifest],
    [`/v2/web/blobs/${digestOf(config)}`, config],
  ]);
  return createServer(({ url = "" }, response) => {
    const fail = (status: number, code: string, headers = {}) =>
      response
        .writeHead(status, { "Content-Type": "application/json", ...headers })
        .end(JSON.stringify({ errors: [{ code }] }));
    const body = files.get(url);
    if (url.startsWith("/v2/private/")) return fail(401, "UNAUTHORIZED", { "WWW-Authenticate": 'Basic realm="test"' });
    if (!body) return fail(404, "MANIFEST_UNKNOWN");
    const headers = { "Content-Length": body.length, "Docker-Content-Digest": digestOf(body) };
    return response.writeHead(200, { "Content-Type": mediaType, ...headers }).end(body);
  }).listen(0, setting("OUTSIDE"));
}

async function checksImages(page: Page, host: string, stopRegistry: () => void) {
  const current = async () => (await specOf(name)).TaskTemplate.ContainerSpec.Image;
  const attempt = async (image: string, error: string) => {
    await page.getByRole("textbox", { name: "Image" }).fill(image);
    await press(page, "Update");
    await page.getByRole("dialog").getByRole("alert").getByText(error).waitFor();
  };
  const update = async (image: string) => {
    await press(page, "Update image");
    await page.getByRole("textbox", { name: "Image" }).fill(image);
    await confirm(page, "No tasks are running", "Update");
    return current();
  };
  const before = await current();
  await press(page, "Update image");
  await attempt(`${host}/web:2`, "neither the registry nor a reachable node");
  await attempt(`${host}/a/../web:1`, "is not a valid image name");
  await attempt(`${host}/private:2`, "the registry requires credentials");
  await attempt(`${host}/web@${digestOf("other")}`, "neither the registry nor a reachable node");
  await attempt(`${host}/${hostile}`, "invalid reference format");
  await attempt(`${host}/private:1`, "the registry requires credentials");
  assert.equal(await current(), before);
  await page.getByRole("dialog").getByText("Nothing has been changed yet").waitFor();
  await press(page, "Update anyway");
  await confirm(page, "could not be pinned to a digest", "Close");
  assert.equal(await current(), `${host}/private:1`);
  assert.equal(await update(` ${host}/web:1 `), `${host}/web:1@${digestOf(manifest)}`);

  await netctl("image", "tag", "shoal/whoami", `${host}/loaded:1`);
  assert.match(await update(`${host}/loaded:1`), /\/loaded:1@sha256:/);
  await netctl("image", "rm", `${host}/loaded:1`);

  stopRegistry();
  await press(page, "Update image");
  await attempt(`${host}/web:3`, "cannot be reached");
  await page.getByRole("button", { name: "Update anyway" }).waitFor();
  await press(page, "Cancel");
}

export async function admin(page: Page) {
  await createService();
  await openService(page, name);
  await showsSettings(page);
  await edits(page);
  const registry = createRegistry();
  const stop = () => registry.close().closeAllConnections();
  try {
    await once(registry, "listening");
    await checksImages(page, `${setting("OUTSIDE")}:${(registry.address() as AddressInfo).port}`, stop);
  } finally {
    stop();
  }
  await netctl("service", "rm", name);
}

export async function deployer(page: Page) {
  const tasks = () => netctl("service", "ps", "-q", "--filter", "desired-state=running", "team_web");
  const [spec, running] = await Promise.all([specOf("team_web"), tasks()]);
  await openService(page, "team_web");
  await openTab(page, "Settings");
  await see(page, "team_default");
  await openTab(page, "Edit");
  await fill(page, "CPU limit", "0.5");
  await press(page, "Preview changes");
  await see(page, "1 task will be replaced");
  await fill(page, "CPU limit", "");
  await press(page, "Add label");
  await fill(page, "Name of label 1", "com.docker.stack.namespace");
  await press(page, "Preview changes");
  await see(page, "cannot be edited");
  await fill(page, "Name of label 1", "note");
  await fill(page, "Value of label note", hostile);
  await press(page, "Preview changes");
  await see(page, "No tasks will be replaced.");
  await press(page, "Apply");
  await see(page, "The changes were applied.");
  assert.deepEqual(await specOf("team_web"), { ...spec, Labels: { ...spec.Labels, note: hostile } });
  await press(page, "Remove label note");
  await press(page, "Preview changes");
  await press(page, "Apply");
  await see(page, "The changes were applied.");
  assert.deepEqual([await specOf("team_web"), await tasks()], [spec, running]);
}
