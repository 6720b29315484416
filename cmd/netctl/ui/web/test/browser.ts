// Starts netctl ui and Chromium for a test. The environment has NETCTL, DOCKER_HOST, and PICTURES, a directory.

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { createInterface } from "node:readline";
import { promisify } from "node:util";
import axe from "axe-core";
import { chromium, type Page } from "playwright-core";

export function setting(name: string): string {
  const value = process.env[name];
  assert(value, `${name} is not set`);
  return value;
}

export async function netctl(...args: string[]): Promise<string> {
  return (await promisify(execFile)(setting("NETCTL"), args)).stdout;
}

const wide = { width: 1180, height: 720 };
const phone = { width: 390, height: 780 };
const patienceMs = 90_000;

/** Runs a test on the page of a new netctl ui. It fails if the page throws, shows an alert, or asks another server. */
export async function withPage(flags: string[], test: (page: Page) => Promise<void>) {
  const server = spawn(setting("NETCTL"), ["ui", "--no-browser", "--port", "0", ...flags]);
  server.stderr.pipe(process.stderr);
  const browser = await chromium.launch({ executablePath: "/usr/bin/chromium" });
  try {
    const [address] = await once(createInterface(server.stdout), "line", { signal: AbortSignal.timeout(patienceMs) });
    const page = await browser.newPage({ viewport: wide, locale: "en-GB", timezoneId: "UTC" });
    const faults: string[] = [];
    page.setDefaultTimeout(patienceMs);
    page.on("pageerror", (error) => faults.push(String(error.stack)));
    page.on("dialog", (dialog) => faults.push(`a script has run: ${dialog.message()}`));
    page.on("console", (m) => m.text().includes("Content Security Policy") && faults.push(m.text()));
    page.on("request", (r) => new URL(r.url()).host !== new URL(address).host && faults.push(`asks ${r.url()}`));
    await page.goto(address);
    try {
      await test(page);
    } catch (error) {
      console.error(`${faults.join("\n")}\nthe web UI at ${page.url()} shows:\n${await page.innerText("body")}`);
      throw error;
    }
    assert.deepEqual(faults, []);
  } finally {
    server.kill();
    await browser.close();
  }
}

/** Returns what axe finds that keeps people from using the screen. */
async function obstacles(page: Page): Promise<string[]> {
  if (!(await page.evaluate(() => "axe" in window))) await page.evaluate(axe.source);
  const { violations } = await page.evaluate<axe.AxeResults>(`axe.run({ runOnly: ["wcag2a", "wcag2aa"] })`);
  return violations.map((v) => `${v.id}: ${v.nodes[0]?.html}: ${v.nodes[0]?.failureSummary}`);
}

/** Takes pictures of the screen, light and dark, wide and on a phone, and checks that each can be used. */
export async function pictures(page: Page, name: string) {
  for (const [size, viewport] of Object.entries({ wide, phone })) {
    await page.setViewportSize(viewport);
    for (const colorScheme of ["light", "dark"] as const) {
      await page.emulateMedia({ colorScheme });
      await page.screenshot({ path: `${setting("PICTURES")}/${name}-${size}-${colorScheme}.png` });
      if ((size === "wide") === (colorScheme === "light")) assert.deepEqual(await obstacles(page), [], name);
    }
    const width = await page.evaluate(() => document.documentElement.scrollWidth);
    assert(width <= viewport.width, `${name} is ${width} pixels wide on a screen of ${viewport.width}`);
  }
  await page.setViewportSize(wide);
}
