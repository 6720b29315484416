// The stack editor with variables, registry credentials and errors, and the removal of stacks.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import type { Page } from "playwright-core";
import { checkScreen, eventually, netctl, netctlWithInput, setting } from "../browser";
import { confirm, go, hostile, press, see } from "../user";

const registry = "127.0.0.1:5017";
const password = "sesame <77>$";
const passwordHash = "$2a$04$t2S2J6d3wCvJassY6B.ajukOPxIM9fmsfbRXxlOslu0iOhl/bwQby";

/** Runs a test with a registry on h1 that demands the password, and has an image that no node has by that name. */
async function withRegistry(test: () => Promise<void>) {
  const dir = await mkdtemp(`${tmpdir()}/shoal-registry`);
  const config = {
    version: "0.1",
    storage: { filesystem: { rootdirectory: dir } },
    http: { addr: registry },
    auth: { htpasswd: { realm: "test", path: `${dir}/users` } },
  };
  await writeFile(`${dir}/users`, `anna:${passwordHash}\n`);
  await writeFile(`${dir}/registry.yml`, JSON.stringify(config));
  await writeFile(`${dir}/config.json`, JSON.stringify({ auths: { [registry]: { auth: btoa(`anna:${password}`) } } }));
  const serve = ["sh", "-c", 'docker-registry serve "$0" & read _; kill $!', `${dir}/registry.yml`];
  const server = spawn(setting("LABCTL"), ["-dir", setting("LAB"), "exec", "h1", "--", ...serve], {
    stdio: ["pipe", "ignore", "ignore"],
  });
  const exited = once(server, "exit");
  try {
    await netctl("image", "tag", "busybox", `${registry}/app:1`);
    await eventually(() => netctl("--config", dir, "image", "push", `${registry}/app:1`));
    await netctl("image", "rm", `${registry}/app:1`);
    await test();
  } finally {
    server.stdin.end();
    await exited;
    await rm(dir, { recursive: true });
  }
}

const file = `services:
  web:
    image: ${registry}/app:\${TAG:-1}
    command: busybox sleep 1000
    stop_signal: SIGKILL
    environment: [__proto__, "OPTION=$constructor"]
    secrets: [key]
    deploy:
      placement: {constraints: [node.hostname == h1]}
secrets:
  key: {environment: KEY}
`;

const editor = (page: Page) => page.getByRole("textbox", { name: "Compose file" });
const variable = (page: Page, name: string) => page.getByRole("textbox", { name, exact: true });

function upload(page: Page, label: string, text: string) {
  const buffer = Buffer.from(`\ufeff${text.replaceAll("\n", "\r\n")}`);
  return page.getByLabel(label).setInputFiles({ name: "file", mimeType: "text/plain", buffer });
}

async function expectError(page: Page, line: number, text: string) {
  await press(page, "Preview changes");
  await page
    .locator(".editor-error", { hasText: text })
    .getByRole("button", { name: `Line ${line}`, exact: true })
    .waitFor();
}

async function findErrorInLargeFile(page: Page) {
  const position = () =>
    page.getByRole("button", { name: "Preview changes" }).evaluate((b: HTMLElement) => b.offsetTop);
  const before = await position();
  const padding = `# ${"long ".repeat(60)}\n`.repeat(3000);
  await upload(page, "Open a Compose file", `${padding}services:\n  web:\n    image: busybox\n    enviroment: {}\n`);
  await page.waitForFunction(() => document.querySelector("textarea")?.value);
  await expectError(page, 3004, "unknown keys: 'enviroment'");
  assert.equal(await position(), before);
  await editor(page).evaluate((area) => area.scrollTo(0, 0));
  await press(page, "Line 3004");
  await eventually(async () => {
    const mark = await page.locator(".code .bad", { hasText: "3004" }).boundingBox();
    const lineTop = await editor(page).evaluate((a) => a.getBoundingClientRect().top + 7 + 3003 * 20 - a.scrollTop);
    assert.equal(Math.round(mark?.y ?? 0), Math.round(lineTop), "the mark is beside its line");
  });
  const atCursor = await page.evaluate(() => {
    const area = document.activeElement as HTMLTextAreaElement;
    return area.value.slice(area.selectionStart);
  });
  assert.equal(atCursor, "enviroment: {}\n");
}

async function deployPrivateImage(page: Page) {
  await editor(page).fill(file);
  await page.getByPlaceholder("default: 1").waitFor();
  await expectError(page, 6, "variable constructor has no value");
  await page.getByLabel("Empty value for constructor").check();
  await upload(page, "Open a .env file", `# values\nexport __proto__='${hostile} $HOME'\nKEY="top secret"\n`);
  await page.locator(".masked").waitFor();
  await expectError(page, 3, `add registry credentials for ${registry}`);
  await press(page, "Add registry");
  await page.getByLabel("Registry host").fill(` http://${registry}/ `);
  await page.getByLabel("User name").fill("anna");
  await page.getByLabel("Password or token").fill("wrong");
  await expectError(page, 3, "rejected the user name or password");
  await checkScreen(page, "stack-editor");
  await page.getByLabel("Password or token").fill(password);
  await variable(page, "TAG").fill("2");
  await expectError(page, 3, "not found with these credentials");
  await variable(page, "TAG").fill("");
  await press(page, "Preview changes");
  await page.locator("ins").getByText(hostile).waitFor();
  assert.doesNotMatch(await page.innerText("main"), /top secret|sesame/);
  assert.equal(await netctl("secret", "ls", "-q", "-f", "name=private_key"), "");
  await press(page, "Deploy");
  await see(page, "is deployed");
  const spec = JSON.parse(await netctl("service", "inspect", "private_web"))[0].Spec.TaskTemplate.ContainerSpec;
  assert.deepEqual(spec.Env, ["OPTION=", `__proto__=${hostile} $HOME`]);
  assert.match(spec.Image, /app:1@sha256:/);
  await eventually(async () => assert.match(await netctl("service", "ps", "private_web"), /Running +Running/));
  assert.equal(await page.evaluate(() => localStorage.length + sessionStorage.length), 0);
}

async function reloadAndRemove(page: Page) {
  await page.getByLabel("Stacks").getByRole("link", { name: "private", exact: true }).click();
  await press(page, "Load the running stack");
  await page.waitForFunction(() => document.querySelector("textarea")?.value.includes("$$HOME"));
  await press(page, "Preview changes");
  await page.locator(".change", { hasText: "private_web" }).getByText("unchanged").waitFor();
  const image = (
    await netctl("service", "inspect", "-f", "{{.Spec.TaskTemplate.ContainerSpec.Image}}", "private_web")
  ).trim();
  await press(page, "Remove stack");
  await see(page, "1 network will be removed: private_default.");
  await see(page, "1 secret will be removed: private_key.");
  await checkScreen(page, "stack-removal");
  await confirm(page, "1 service will be removed: private_web.", "Remove");
  for (const kind of ["service", "network", "secret"]) assert.doesNotMatch(await netctl(kind, "ls"), /private_/);
  await eventually(() => netctl("image", "rm", image));
}

export async function admin(page: Page) {
  await netctlWithInput("x", "config", "create", "-l", `com.docker.stack.namespace=${hostile}`, "leftover", "-");
  await go(page, "Stacks");
  await page.getByRole("row", { name: "no services" }).getByRole("link", { name: hostile }).click();
  await press(page, "Remove stack");
  await confirm(page, "1 config will be removed: leftover.", "Remove");
  assert.doesNotMatch(await netctl("config", "ls"), /leftover/);
  await page.getByLabel("Stack name").fill("private");
  await findErrorInLargeFile(page);
  await withRegistry(async () => {
    await deployPrivateImage(page);
    await reloadAndRemove(page);
  });
}

export async function deployer(page: Page) {
  await go(page, "Stacks");
  await page.getByRole("link", { name: "team", exact: true }).click();
  await press(page, "Remove stack");
  await see(page, "1 config will be removed: team_settings.");
  await see(page, "Volumes are kept");
  await press(page, "Cancel");
  await editor(page).fill(
    "services:\n  extra:\n    image: busybox\n    volumes:\n      - $SOURCE:/host\n    cap_add: [SYS_ADMIN]\n",
  );
  await variable(page, "SOURCE").fill("/etc");
  await press(page, "Preview changes");
  await page
    .locator(".editor-error", { hasText: "team_extra" })
    .getByRole("button", { name: /Line [456]/ })
    .waitFor();
  await editor(page).fill("");
}
