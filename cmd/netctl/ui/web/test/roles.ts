// Tests each area of the web UI as an admin and as a deployer. test/integration/webui runs it. The arguments select
// areas by name.
//
// The cluster has the managers h1, h2 and h3, the worker h4, and two stacks from app.yml. The user anna is an admin.
// The user dana is a deployer of the stack "team", and must never receive the word "foreign", which names the other
// stack.

import assert from "node:assert/strict";
import { mkdtemp, readdir, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { basename } from "node:path";
import type { Page } from "playwright-core";
import { netctl, withPage } from "./browser";
import { type Area, createUser } from "./user";

/** The files in the directory areas. Each exports the functions of an Area. */
const areas = (await readdir("test/areas")).map((file) => basename(file, ".ts"));
areas.push(...areas.splice(areas.indexOf("failover"), 1));

/** Records every response and WebSocket message that matches a pattern. */
function recordMatches(page: Page, pattern: RegExp, matches: string[]) {
  const check = (url: string, text: string) => pattern.test(text) && matches.push(`${url}: ${text}`);
  page.on("websocket", (ws) => ws.on("framereceived", ({ payload }) => check(ws.url(), payload.toString())));
  page.on("response", async (response) => {
    // A navigation discards the bodies of earlier responses.
    if (/\/(api|ui)\//.test(response.url())) check(response.url(), await response.text().catch(() => ""));
  });
}

async function testAreas(pages: Record<keyof Area, Page>, leaks: string[]) {
  for (const name of process.argv.length > 2 ? process.argv.slice(2) : areas) {
    const area: Area = await import(`./areas/${name}.ts`);
    for (const role of ["admin", "deployer"] as const) {
      const began = performance.now();
      await area[role](pages[role]);
      console.log(`${name} as ${role}: ${((performance.now() - began) / 1000).toFixed(1)} s`);
    }
    assert.deepEqual(leaks, [], "the deployer has received data of another stack");
  }
}

const directory = await mkdtemp(`${tmpdir()}/shoal-users`);
try {
  const [anna, dana] = await Promise.all([
    createUser(directory, "anna", "--role", "admin"),
    createUser(directory, "dana", "--role", "deployer", "--stack", "team"),
    ...["team", "foreign"].map((stack) =>
      netctl("stack", "deploy", "--detach=false", "--resolve-image", "never", "-c", "test/app.yml", stack),
    ),
  ]);
  const leaks: string[] = [];
  const prepare = (page: Page) => recordMatches(page, /foreign/i, leaks);
  await withPage({ flags: ["--write"], env: anna }, (admin) =>
    withPage({ flags: ["--write"], env: dana, prepare }, (deployer) => testAreas({ admin, deployer }, leaks)),
  );
} finally {
  await rm(directory, { recursive: true });
}
