// A person's day with the page, on a lab of three nodes. test/integration/webui runs it.

import assert from "node:assert/strict";
import { get } from "node:https";
import type { Page } from "playwright-core";
import { checkScreen, netctl, setting, withPage } from "./browser";
import { handleUnusualPolicyResponses, inspectPolicy } from "./policy";
import { confirm, go, hostile, openService, press, see } from "./user";

async function deploy(page: Page) {
  await see(page, /No problems found|No action needed/);
  await go(page, "Stacks");
  await page.getByLabel("Stack name").fill("shop");
  await page.getByLabel("Open a Compose file").setInputFiles("test/shop.yml");
  await page.waitForFunction(() => document.querySelector("textarea")?.value);
  await press(page, "Preview changes");
  await page.locator("ins").getByText("replicas: 6").waitFor();
  assert.equal(await netctl("service", "ls", "-q"), "");
  await press(page, "Deploy");
  await see(page, "is deployed");
}

async function findOutWhatIsBroken(page: Page) {
  await go(page, "Health");
  await page
    .locator(".problem.error", { hasText: "shop_report" })
    .getByText(/node\.labels\.disk/)
    .first()
    .waitFor();
  await page.locator(".problem.error", { hasText: "shop_mail" }).getByText("SMTP_HOST is not set").waitFor();
  await see(page, "2 problems need attention");
  await checkScreen(page, "health");
}

async function readLogs(page: Page) {
  await openService(page, "shop_worker");
  await page.getByRole("link", { name: "Logs" }).click();
  await page.locator(".logs > div").first().waitFor();
  await page.getByRole("searchbox").fill("onerror");
  for (const host of ["h1", "h2", "h3"])
    await see(page, `shop_worker.${host} <img src=x onerror=alert(2)> has started`);
  assert.equal(await page.locator(".logs > div").count(), 3);
  await page.reload(); // the address has the filter
  await page.locator(".logs > div").nth(2).waitFor();
  assert.equal(await page.getByRole("searchbox").inputValue(), "onerror");
  await page.getByRole("searchbox").fill("");
  await see(page, "order 3 is done");
  await checkScreen(page, "logs");
}

/** Breaks the stream of the logs, as a restart of the daemon does. */
async function loseLogs(page: Page) {
  let connections = 0;
  await page.routeWebSocket(/\/logs\?/, (ws) => {
    if (++connections === 1) return ws.close({ code: 4000 });
    ws.connectToServer();
  });
  await page.reload();
  await see(page, "order 3 is done");
  assert.ok(connections > 1);
}

async function openShell(page: Page) {
  await page.goBack();
  await page.getByRole("link", { name: "Open a shell in shop_worker.h3" }).click();
  await page.locator(".xterm-rows").getByText("#").waitFor();
  await page.keyboard.type("echo $((6 * 7)) orders\n");
  await page.locator(".xterm-rows").getByText("42 orders").waitFor();
  await checkScreen(page, "shell");
  await page.keyboard.type("exit\n");
  await page.getByRole("status").getByText("exited").waitFor();
}

async function followPackets(page: Page) {
  await go(page, "Network");
  await page.getByRole("row", { name: /outside shop_web/ }).waitFor();
  await page.getByRole("row", { name: /shop_worker shop_db .*[1-9][\d.]* (Ki)?B\/s/ }).waitFor();
  await inspectPolicy(page);
  await go(page, "Network");
  await handleUnusualPolicyResponses(page);
  await go(page, "Network");
  await page.locator('.edge:not(.watch)[href*="to=shop_web"] text').click();
  await page.locator(".trace summary").getByText("delivered").first().waitFor();
  await page.getByLabel("Source").fill("shop_web");
  await page.getByLabel("Destination").fill("shop_db:5432");
  await press(page, "Trace");
  await page.locator(".trace .bad").getByText("refused").waitFor();
  await checkScreen(page, "trace");
}

async function inspectHostNames(page: Page) {
  await go(page, "Services");
  await checkScreen(page, "services");
  await page.getByRole("searchbox").fill("example.com");
  await page.getByRole("link", { name: "shop_db" }).waitFor({ state: "detached" });
  await page.getByRole("link", { name: "shop.example.com" }).click();
  await page.getByRole("row", { name: /www\.shop\.example\.com\/ redirect to shop\.example\.com/ }).waitFor();
  const row = page.getByRole("row", { name: /port 80 internal valid until \d{4}-/ });
  assert.equal(await row.getByRole("link").first().getAttribute("href"), "https://shop.example.com/");
  await checkScreen(page, "hosts");
  await row.getByRole("link", { name: "Trace" }).click();
  await page.getByRole("row", { name: /^certificate ok issued by/ }).waitFor();
  await page.locator(".trace summary").getByText("delivered").first().waitFor();
  await checkScreen(page, "trace-url");
  await page.getByLabel("Destination").fill("https://other.example.com/");
  await press(page, "Trace");
  await page.getByRole("row", { name: /^name failed no service has the host name other\.example\.com/ }).waitFor();
}

async function watchUpdate(page: Page) {
  await openService(page, "shop_web");
  await page.getByRole("link", { name: "Settings" }).click();
  await see(page, "<img src=x onerror=alert(1)>");
  assert(!(await page.innerText("main")).includes("hunter2"));
  await page.getByRole("link", { name: "Compose file" }).click();
  await see(page, "replicas: 6");
  await checkScreen(page, "service-file");
  await page.getByRole("link", { name: "Tasks" }).click();
  const captions = [
    /New connections [1-9]/,
    /Requests [1-9]/,
    /\(4xx\) [\d.]*[1-9]/,
    /\(5xx\) 0\/s/,
    /latency [\d.]*[1-9]/,
  ];
  for (const hasText of captions) await page.locator("figcaption", { hasText }).waitFor();
  assert.match((await page.getByRole("link", { name: "8080→80" }).getAttribute("href")) ?? "", /^http:.*:8080\/$/);
  await press(page, "Update image");
  await page.getByRole("textbox", { name: "Image" }).fill("shoal/whoami:v2");
  await confirm(page, "6 tasks will be replaced, 2 at a time", "Update");
  await see(page, /update in progress.*: [1-5] of 6 tasks/);
  await checkScreen(page, "service");
  await page.getByRole("progressbar").waitFor({ state: "detached" });
  await page.getByLabel("Current tasks").getByText("shoal/whoami:v2").nth(5).waitFor();
  await see(page, "6 previous tasks");
}

async function drainNode(page: Page) {
  await go(page, "Cluster");
  await page.getByRole("link", { name: "h2", exact: true }).click();
  await press(page, "Drain");
  await confirm(page, /Will run until replaced.*shop_web/, "Drain");
  await page.goBack();
  await page
    .getByRole("region", { name: "h2" })
    .getByRole("navigation", { name: /, 0 running/ })
    .waitFor();
  await page.getByRole("region", { name: "h1" }).getByText(/\d%/).first().waitFor();
  await checkScreen(page, "cluster");
  await go(page, "Events");
  await see(page, "Task moved: h2 is drained");
  await see(page, "Changed the availability from active to drain");
  await checkScreen(page, "events");
}

async function changeStack(page: Page) {
  await go(page, "Stacks");
  await page.getByRole("link", { name: "shop", exact: true }).click();
  await press(page, "Load the running stack");
  await page.waitForFunction(() => document.querySelector("textarea")?.value);
  const file = page.getByRole("textbox", { name: "Compose file" });
  await file.fill((await file.inputValue()).replace("disk == ssd", "disk != hdd"));
  await press(page, "Preview changes");
  await page.locator("ins").getByText("disk != hdd").waitFor();
  assert.equal(await page.locator("ins").count(), 1);
  await page.getByRole("button", { name: "Deploy" }).scrollIntoViewIfNeeded();
  await checkScreen(page, "stack");
  await netctl("service", "update", "-d", "--label-add", "by=colleague", "shop_db");
  await press(page, "Deploy");
  await see(page, "nothing was deployed");
  await page.locator("del").getByText("colleague").waitFor();
  await press(page, "Deploy");
  await see(page, "is deployed");
  await openService(page, "shop_mail");
  await press(page, "Scale");
  await page.getByLabel("Replicas").fill("0");
  await confirm(page, "1 task will stop", "Scale");
  await go(page, "Health");
  // The database is not bound, so the drain has left its data behind if it ran on h2.
  const keep = page.getByRole("button", { name: "Keep the new copy of shop_data" });
  await keep
    .or(page.getByText(/No problems found|No action needed/))
    .first()
    .waitFor();
  if (await keep.isVisible()) {
    await keep.click();
    await confirm(page, "older copy on h2 will be released", "Keep the new copy");
  }
  await see(page, /No problems found|No action needed/);
}

async function meetHostileNames(page: Page) {
  const stack = `com.docker.stack.namespace=${hostile}`;
  const constraint = "node.labels.x==img src x onerror alert(4)";
  await netctl("service", "create", "-d", "--name", "constructor", "-l", stack, "--constraint", constraint, "busybox");
  await see(page, "onerror alert(4)");
  await go(page, "Stacks");
  await page.getByRole("link", { name: hostile }).click();
  await page.getByRole("heading", { name: hostile }).waitFor();
  await page.getByRole("row", { name: /constructor/ }).waitFor();
  assert.equal(await page.locator("main img").count(), 0);
  await page.getByRole("row").getByRole("link", { name: "constructor" }).click();
  await press(page, "Remove");
  await confirm(page, "cannot be undone", "Remove");
  assert.equal(await netctl("service", "ls", "-q", "-f", "name=constructor"), "");
}

async function onlyRead(page: Page) {
  await openService(page, "shop_web");
  await see(page, "read-only");
  await page.getByLabel("Current tasks").waitFor();
  assert.equal(await page.getByRole("button").count(), 0);
  assert.equal(await page.getByRole("link", { name: /shell/i }).count(), 0);
}

let visits = 0;

// Visitors from outside, for the picture of the network. The port is not there before the stack is.
const visitors = setInterval(() => {
  fetch(`http://${setting("H1")}:8080/`, { headers: { Connection: "close" } })
    .then((answer) => answer.text())
    .catch(() => {});
  // Every fourth request through the proxy receives status 404. The tutorial's test verifies the certificate.
  const [host, path] = ["shop.example.com", ++visits % 4 === 0 ? "/missing" : "/"];
  const options = { host: setting("H1"), servername: host, headers: { host }, path, rejectUnauthorized: false };
  get(options, (response) => response.resume()).on("error", () => {});
}, 200);

const steps = [
  deploy,
  findOutWhatIsBroken,
  readLogs,
  loseLogs,
  openShell,
  followPackets,
  inspectHostNames,
  watchUpdate,
  drainNode,
  changeStack,
  meetHostileNames,
];

try {
  // The trace of a URL resolves the host name. Keep that query on the node's loopback interface.
  await netctl("http", "setup", "--dns-server", "127.0.0.1:53");
  await withPage({ flags: ["--write"] }, async (page) => {
    for (const step of steps) {
      const began = performance.now();
      await step(page);
      console.log(`${step.name}: ${((performance.now() - began) / 1000).toFixed(1)} s`);
    }
  });
  await withPage({}, onlyRead);
} finally {
  clearInterval(visitors);
}
