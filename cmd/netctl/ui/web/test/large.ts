// The page on a large cluster. bench/scale runs it, with the service s0 among others.

import type { Page } from "playwright-core";
import { checkScreen, downloadedKB, netctl, withPage } from "./browser";

const rounds = 20;

async function openPicture(page: Page) {
  await page.getByRole("link", { name: "Cluster" }).click();
  await page.locator(".task.running").nth(900).waitFor();
}

/** Returns the time from the commit of a new task until the browser has painted it, in milliseconds. */
async function oneChange(page: Page, replicas: number): Promise<number> {
  const painted = await page.evaluateHandle((name) => {
    const at = new Promise<number>((resolve) => {
      const observer = new MutationObserver(() => {
        if (!document.querySelector(`.task[title^="${name}:"]`)) return;
        observer.disconnect();
        requestAnimationFrame(() => setTimeout(() => resolve(Date.now())));
      });
      observer.observe(document.body, { childList: true, subtree: true });
    });
    return { at };
  }, `s0.${replicas}`);
  await netctl("service", "scale", "-d", `s0=${replicas}`);
  const at = await painted.evaluate((p) => p.at);
  const changed = JSON.parse(await netctl("service", "inspect", "-f", "{{json .UpdatedAt}}", "s0"));
  return at - Date.parse(changed);
}

async function measure(page: Page) {
  await openPicture(page);
  console.log(`  the first screen loads ${await downloadedKB(page)} kB`);
  await checkScreen(page, "large");
  const had = Number(await netctl("service", "inspect", "-f", "{{.Spec.Mode.Replicated.Replicas}}", "s0"));
  const took: number[] = [];
  for (let i = 1; i <= rounds; i++) took.push(await oneChange(page, had + i));
  took.sort((a, b) => a - b);
  console.log(`  from a change to the screen: median ${took[rounds / 2]} ms, at most ${took.at(-1)} ms`);
}

/** Keeps the picture open, says so, and ends with its input. */
async function watch(page: Page) {
  await openPicture(page);
  console.log("open");
  for await (const _ of process.stdin);
}

await withPage({}, process.argv[2] === "watch" ? watch : measure);
