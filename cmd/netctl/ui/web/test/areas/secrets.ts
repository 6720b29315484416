// The Secrets screen.

import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import type { Page, Response, WebSocket } from "playwright-core";
import { checkScreen, eventually, netctl, netctlWithInput } from "../browser";
import { confirm, go, hostile, inspect, press, row, see } from "../user";

const content = async (name: string) => Buffer.from((await inspect("config", name)).Spec.Data, "base64");
const field = (page: Page, name: string) => page.getByRole("dialog").getByRole("textbox", { name });
const chooseFile = (page: Page, buffer: Buffer) =>
  page.getByLabel("Or choose a file").setInputFiles({ name: "<img src=x>", mimeType: "text/plain", buffer });

async function remove(page: Page, kind: string, name: string) {
  await press(page, `Remove ${name}`);
  await confirm(page, "cannot be undone", "Remove");
  await row(page, name).waitFor({ state: "detached" });
  await assert.rejects(inspect(kind, name));
}

export async function admin(page: Page) {
  await go(page, "Secrets");
  await row(page, "foreign_password").getByRole("link", { name: "foreign_web" }).waitFor();
  await press(page, "Remove team_password");
  await confirm(page, "used by team_web", "Close");

  await press(page, "Create secret");
  await field(page, "Name").fill("key");
  await field(page, "Stack").fill("future");
  await field(page, "Value").fill("x");
  await confirm(page, "can be deployed later", "Create");
  await remove(page, "secret", "future_key");

  await page.getByRole("link", { name: "Configs" }).click();
  await press(page, "Create config");
  await field(page, "Name").fill(hostile);
  await chooseFile(page, Buffer.alloc(1_024_000));
  await press(page, "Create");
  await see(page, "the limit for a config is 1,023,999 bytes");
  await press(page, "Clear file");
  const binary = Buffer.from(Uint8Array.from({ length: 1_023_999 }, (_, i) => i));
  await chooseFile(page, binary);
  await press(page, "Create");
  await see(page, "invalid name");
  await field(page, "Name").fill(" constructor ");
  await press(page, "Create");
  await row(page, "constructor").waitFor();
  const stored = await netctl(
    "config",
    "inspect",
    "--format",
    "{{printf `%.300x` .Spec.Data}} {{len .Spec.Data}}",
    "constructor",
  );
  assert.equal(stored.trim(), `${binary.toString("hex", 0, 300)} ${binary.length}`);
  await remove(page, "config", "constructor");

  // The config has no label shoal.rotate, and appears without a reload.
  const label = `com.docker.stack.namespace=${hostile}`;
  await netctlWithInput(`${hostile}\r\n`, "config", "create", "--label", label, "notes", "-");
  await page.getByRole("link", { name: "notes" }).click();
  await page.locator("pre", { hasText: hostile }).waitFor();
  await press(page, "Rotate notes");
  assert.equal(await field(page, "Value").inputValue(), `${hostile}\n`);
  await field(page, "Value").fill(`${hostile}\nsecond line\n`);
  await confirm(page, "No services will restart", "Rotate");
  assert.equal(String(await content("notes")), `${hostile}\r\nsecond line\r\n`);
  await see(page, "second line");
  await checkScreen(page, "config");
  await remove(page, "config", "notes");
}

/** Records what the browser receives, and returns a function that stops recording. */
function record(page: Page): () => Promise<string> {
  const received: (string | Promise<string>)[] = [];
  const onResponse = (response: Response) => received.push(response.text().catch(() => ""));
  const onSocket = (ws: WebSocket) => ws.on("framereceived", ({ payload }) => received.push(String(payload)));
  page.on("response", onResponse).on("websocket", onSocket);
  return async () => {
    page.off("response", onResponse).off("websocket", onSocket);
    return (await Promise.all(received)).join("\n");
  };
}

/** Waits until the running task of team_reader has a value in its secret. */
async function expectInTask(value: string) {
  await eventually(async () => {
    const id = (await netctl("ps", "--quiet", "--filter", "name=team_reader")).trim();
    const archive = await netctl("cp", `${id}:/run/secrets/token`, "-");
    assert(archive.includes(`\0${value}\0`));
  });
}

export async function deployer(page: Page) {
  const values = [` v1-qzx ${hostile} é\n`, "v2-qzx value"] as const;
  const stopRecording = record(page);
  await go(page, "Secrets");
  await press(page, "Create secret");
  await field(page, "Name").fill("token");
  await field(page, "Value").fill(values[0]);
  await see(page, "Leading or trailing spaces");
  const attributes = (e: HTMLTextAreaElement) => [e.spellcheck, e.autocomplete];
  assert.deepEqual(await field(page, "Value").evaluate(attributes), [false, "off"]);
  await checkScreen(page, "secret-create");
  await page.getByText("How to use the secret").click();
  const example = await page.getByRole("dialog").locator("pre").innerText();
  await confirm(page, "Removing it also removes the secret", "Create");
  assert.deepEqual((await inspect("secret", "team_token")).Spec.Labels, { "com.docker.stack.namespace": "team" });

  await netctlWithInput("old", "config", "create", "--label", "com.docker.stack.namespace=team", "team_page", "-");
  const reader = `reader:
    image: shoal/whoami
    configs: [page]
    deploy: {placement: {constraints: [node.hostname == h1]}, update_config: {monitor: 1ms}}`;
  const deploy = async (File: string) => {
    const request = { method: "POST", headers: { "Shoal-Page": "1" }, body: JSON.stringify({ File }) };
    return (await fetch("ui/stacks/team/deploy", request)).text();
  };
  const file = `${example.replace("SERVICE:", reader)}\nconfigs: {page: {external: true, name: team_page}}`;
  assert.match(await page.evaluate(deploy, file), /Creating service team_reader/);
  await row(page, "team_token").getByRole("link", { name: "team_reader" }).waitFor();
  await checkScreen(page, "secrets");
  await expectInTask(values[0]);

  await press(page, "Rotate team_token");
  assert.equal(await field(page, "Value").inputValue(), "");
  await field(page, "Value").fill(values[1]);
  await checkScreen(page, "secret-rotate");
  await confirm(page, "Will restart with a rolling update: team_reader", "Rotate");
  await expectInTask(values[1]);

  await page.getByRole("link", { name: "Configs" }).click();
  await press(page, "Rotate team_page");
  await field(page, "Value").fill("new");
  await confirm(page, "Will restart with a rolling update: team_reader", "Rotate");
  const [reference] = (await inspect("service", "team_reader")).Spec.TaskTemplate.ContainerSpec.Configs;
  assert.equal(String(await content(reference.ConfigID)), "new");

  await netctl("service", "rm", "team_reader");
  await row(page, "team_page").getByText("no service").waitFor();
  await remove(page, "config", "team_page");
  await netctl("secret", "rm", "team_token");

  const received = await stopRecording();
  assert(received.includes("team_token"));
  for (const value of values) {
    const digest = createHash("sha256").update(value).digest();
    const forms = [value.trim().slice(0, 6), Buffer.from(value).toString("base64")];
    for (const form of [...forms, digest.toString("hex"), digest.toString("base64")]) {
      assert(!received.includes(form), `the browser has received ${form}`);
    }
  }
}
