// Standalone containers, their problems, and the web UI of a host that is not a manager.

import assert from "node:assert/strict";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import type { Page } from "playwright-core";
import { checkScreen, eventually, netctl, setting, withPage } from "../browser";
import { confirm, go, hostile, on, press, see, socketOf } from "../user";

const h4 = (...args: string[]) => on("h4", ...args);
const stateOf = async (name: string) => (await h4("inspect", "--format", "{{.State.Status}}", name)).trim();

/** netctl status exits with code 1 if it prints an error. */
const status = (host: string) => netctl("-H", socketOf(host), "status").catch((e: { stdout: string }) => e.stdout);

function run(name: string, script: string, ...flags: string[]) {
  const all = ["--detach", "--pull", "never", "--stop-signal", "KILL", "--name", name, ...flags];
  return h4("run", ...all, "busybox", "sh", "-c", script);
}

async function createContainers() {
  const directory = await mkdtemp(`${tmpdir()}/shoal-image`);
  try {
    await netctl("image", "save", "--output", `${directory}/busybox.tar`, "busybox");
    await h4("image", "load", "--input", `${directory}/busybox.tar`);
  } finally {
    await rm(directory, { recursive: true });
  }
  const project = ["--label", `com.docker.compose.project=${hostile}`];
  await Promise.all([
    run("foreign-loop", `echo '${hostile} is missing'; exit 3`, "--restart", "always", ...project),
    run("foreign-web", "echo listening; exec sleep 3600", "--publish", "18080:80", ...project),
    run("foreign-job", "exit 1"),
  ]);
}

const crashLoop = "Container foreign-loop on h4 keeps crashing";

async function seeCrashLoop(page: Page) {
  await go(page, "Health");
  const card = page.getByRole("article").filter({ hasText: crashLoop });
  await card.getByText("exited with status 3").waitFor();
  await card.getByText(`${hostile} is missing`).waitFor();
  await page
    .getByLabel("Screens")
    .getByRole("link", { name: /^Health \d/ })
    .waitFor();
  assert.equal(await page.getByText(/foreign-job|foreign-web/).count(), 0);
  return card;
}

async function operate(page: Page) {
  await go(page, "Containers");
  const project = page.getByRole("table", { name: `Project ${hostile}` });
  await project.getByRole("row", { name: /foreign-web h4 running .* busybox 18080→80$/ }).waitFor();
  await page.getByRole("table", { name: "Other containers" }).getByText("Exited (1)").waitFor();
  assert.equal(await page.getByText("team_web").count(), 0, "a task is listed");
  await checkScreen(page, "containers");

  await project.getByRole("link", { name: "foreign-web" }).click();
  await page.getByRole("log").getByText("listening").waitFor();
  await checkScreen(page, "container");
  await page.getByRole("link", { name: "Shell" }).click();
  await see(page, "/ #");
  await page.keyboard.type("echo $((6 * 7)) > /answer; exit\n");
  await see(page, "the shell exited with code 0");
  assert.equal(await h4("exec", "foreign-web", "sh", "-c", "cat /answer"), "42\n");

  await page.getByRole("link", { name: "Logs" }).click();
  await press(page, "Stop");
  await confirm(page, "stays stopped until you start it", "Stop");
  assert.equal(await stateOf("foreign-web"), "exited");
  await press(page, "Start");
  await confirm(page, "will start", "Start");
  await page.getByRole("log").getByText("listening").nth(1).waitFor();
  await press(page, "Restart");
  await confirm(page, "starts again", "Restart");
  await page.getByRole("log").getByText("listening").nth(2).waitFor();
  await press(page, "Remove");
  await confirm(page, "will be killed", "Remove");
  await assert.rejects(stateOf("foreign-web"), /no such/i);
}

/** Takes h4 out of the swarm and back in, while its own web UI is open. */
async function singleHost(page: Page) {
  await see(page, "h4 is a worker");
  await h4("swarm", "leave");
  await see(page, "docker swarm init");
  await netctl("node", "rm", "--force", "h4");
  const card = await seeCrashLoop(page);
  assert.equal(
    await page
      .getByLabel("Screens")
      .getByRole("link", { name: /Cluster|Services|Stacks/ })
      .count(),
    0,
  );
  await checkScreen(page, "single-host");

  await card.getByRole("link", { name: "View container" }).click();
  await press(page, "Stop");
  await confirm(page, "until shoald restarts", "Stop");
  await go(page, "Containers");
  await page.getByRole("row", { name: /foreign-loop h4 exited/ }).waitFor();
  await h4("volume", "create", "spare");
  await go(page, "Resources");
  await press(page, "Remove spare on h4");
  await confirm(page, "will be deleted", "Delete the data");
  assert.doesNotMatch(await h4("volume", "ls"), /spare/);
  await go(page, "Health");
  await see(page, "No problems found");

  const token = (await netctl("swarm", "join-token", "--quiet", "worker")).trim();
  await h4("swarm", "join", "--token", token, `${setting("H1")}:2377`);
  await see(page, "h4 is a worker");
}

export async function admin(page: Page) {
  await createContainers();
  await seeCrashLoop(page);
  assert((await status("h1")).includes(`error: ${crashLoop}`));
  await operate(page);
  await withPage({ flags: ["--write"], env: { DOCKER_HOST: socketOf("h4") } }, singleHost);
  await h4("rm", "foreign-loop", "foreign-job");
  await h4("image", "rm", "busybox");
  await eventually(async () => assert.match(await netctl("node", "ls"), /h4 +Ready/));
}

// The deployer's page has been open during the crash loop, and roles.ts checks that it has received no name.
export async function deployer(page: Page) {
  const requests: string[] = [];
  const record = (request: { url(): string }) => requests.push(request.url());
  page.on("request", record);
  await page.evaluate(() => (location.hash = "#/containers"));
  await page.reload();
  await see(page, "Deployers cannot open this screen");
  page.off("request", record);
  assert.equal(await page.getByLabel("Screens").getByRole("link", { name: "Containers" }).count(), 0);
  assert(!requests.some((url) => url.includes("/ui/containers")));
  await go(page, "Health");
}
