// Starts netctl ui and Chromium for a test. The environment has NETCTL and DOCKER_HOST. If PICTURES names a directory,
// the tests save screenshots there.

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { createInterface } from "node:readline";
import { promisify } from "node:util";
import axe from "axe-core";
import { type Browser, chromium, type Page } from "playwright-core";

export function setting(name: string): string {
  const value = process.env[name];
  assert(value, `${name} is not set`);
  return value;
}

/** Runs netctl as root, and returns its output. */
export function netctl(...args: string[]): Promise<string> {
  return netctlWithInput("", ...args);
}

export async function netctlWithInput(input: string, ...args: string[]): Promise<string> {
  const run = promisify(execFile)(setting("NETCTL"), args);
  run.child.stdin?.on("error", () => {}).end(input); // most commands exit without reading
  return (await run).stdout;
}

const wide = { width: 1180, height: 720 };
const phone = { width: 390, height: 780 };
const timeoutMs = Number(process.env.BROWSER_TIMEOUT_MS ?? 90_000);

/** Repeats a check until it no longer throws. */
export async function eventually<T>(check: () => Promise<T>): Promise<T> {
  for (const deadline = Date.now() + timeoutMs; ;) {
    try {
      return await check();
    } catch (error) {
      if (Date.now() > deadline) throw error;
      await new Promise((resolve) => setTimeout(resolve, 200));
    }
  }
}

/** The browser of the outermost call of withPage. Nested calls share it, because a launch takes seconds. */
let running: Browser | undefined;

/** Runs a test on the page of a new netctl ui. It fails if the page throws, shows an alert, or contacts another server. */
export async function withPage(
  options: { flags?: string[]; env?: Record<string, string>; prepare?: (page: Page) => void },
  test: (page: Page) => Promise<void>,
) {
  const outermost = !running;
  running ??= await chromium.launch({ executablePath: "/usr/bin/chromium" });
  const server = spawn(setting("NETCTL"), ["ui", "--no-browser", "--port", "0", ...(options.flags ?? [])], {
    env: { ...process.env, ...options.env },
  });
  let output = "";
  server.stderr.on("data", (text) => (output += text));
  const page = await running.newPage({ viewport: wide, locale: "en-GB", timezoneId: "UTC" });
  const faults: string[] = [];
  try {
    const [address] = await once(createInterface(server.stdout), "line", { signal: AbortSignal.timeout(timeoutMs) });
    page.setDefaultTimeout(timeoutMs);
    page.on("pageerror", (error) => faults.push(String(error.stack)));
    page.on("dialog", (dialog) => faults.push(`a script has run: ${dialog.message()}`));
    page.on("console", (m) => m.text().includes("Content Security Policy") && faults.push(m.text()));
    page.on("request", (r) => new URL(r.url()).host !== new URL(address).host && faults.push(`asks ${r.url()}`));
    options.prepare?.(page);
    await page.goto(address);
    await test(page);
    assert.deepEqual(faults, []);
  } catch (error) {
    console.error(`${output}${faults.join("\n")}\nthe web UI at ${page.url()} shows:\n${await page.innerText("body")}`);
    throw error;
  } finally {
    await page.close();
    server.kill();
    if (outermost) {
      await running.close();
      running = undefined;
    }
  }
}

/** Returns the violations of WCAG 2 level AA, and all other serious or critical findings of axe. */
async function obstacles(page: Page): Promise<string[]> {
  if (!(await page.evaluate(() => "axe" in window))) await page.evaluate(axe.source);
  const violations = await page.evaluate<axe.Result[]>(
    `axe.run({ resultTypes: ["violations"] }).then((results) => results.violations)`,
  );
  return violations
    .filter((v) => v.impact === "serious" || v.impact === "critical" || v.tags.some((tag) => /^wcag2aa?$/.test(tag)))
    .map((v) => `${v.id}: ${v.nodes[0]?.html}: ${v.nodes[0]?.failureSummary}`);
}

/** Checks that the screen is accessible and fits its window: in light mode on a desktop, and in dark mode on a phone. */
export async function checkScreen(page: Page, name: string) {
  assert.equal(await page.locator("main img, dialog img").count(), 0, `${name} shows a user's text as HTML`);
  for (const [size, viewport] of Object.entries({ phone, wide })) {
    await page.setViewportSize(viewport);
    for (const colorScheme of ["dark", "light"] as const) {
      const checked = (size === "wide") === (colorScheme === "light");
      if (checked || process.env.PICTURES) await page.emulateMedia({ colorScheme });
      if (process.env.PICTURES) {
        await page.screenshot({ path: `${process.env.PICTURES}/${name}-${size}-${colorScheme}.png` });
      }
      if (checked) assert.deepEqual(await obstacles(page), [], name);
    }
    const width = await page.evaluate(() => document.documentElement.scrollWidth);
    assert(width <= viewport.width, `${name} is ${width} pixels wide on a screen of ${viewport.width}`);
  }
}

/** Returns the compressed size of the document and of the files that it has loaded so far, without API responses. */
export async function downloadedKB(page: Page): Promise<number> {
  const sizes = await page.evaluate(() =>
    (performance.getEntries() as PerformanceResourceTiming[])
      .filter((entry) => entry.initiatorType !== "fetch")
      .map((entry) => entry.encodedBodySize ?? 0),
  );
  return Math.round(sizes.reduce((sum, size) => sum + size, 0) / 1000);
}
