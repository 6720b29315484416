// The steps of the tour that show network policy.

import assert from "node:assert/strict";
import type { Page } from "playwright-core";
import type { Denial } from "../src/generated";
import { checkScreen } from "./browser";

const row = (page: Page, name: RegExp) => page.getByRole("row", { name });

/** Starts on the Network screen, with the labels of shop.yml. */
export async function inspectPolicy(page: Page) {
  await row(page, /shop_worker shop_db 5432\/tcp denied [1-9]/).waitFor();
  await row(page, /shop_worker shop_web 80\/tcp would be denied [1-9]/).waitFor();
  await row(page, /shop_worker api\.example\.com DNS query denied/).waitFor();
  await row(page, /shop_db inbound enforced 1 warning/).waitFor();
  await page.locator(".box:has(.fence.watch)", { hasText: /shop_web.*watched/ }).waitFor();
  await page.locator(".edge.watch", { hasText: /\d would be denied \d+ s ago/ }).waitFor({ state: "attached" });
  await checkScreen(page, "network");
  await page.locator('.edge.enforce[href*="shop_db"] text').click();
  await page
    .locator(".trace summary", { hasText: /denied by policy.*shoal\.allow\.from/ })
    .first()
    .waitFor();
  await page.getByText("network policy: no entry").first().waitFor();
  await checkScreen(page, "trace-policy");
  await page.locator(".box:has(.fence:not(.watch))", { hasText: "shop_db" }).click();
  await row(page, /network shop_default enforce .* worker:80 \(shop_worker\) backup:5432 Warning/).waitFor();
  await row(page, /shop_worker shop_db 5432\/tcp denied .* worker:5432 to shoal\.allow\.from Trace/).waitFor();
  await checkScreen(page, "network-policy");
}

/** Returns a port scan, a scan by 50 other services, hostile DNS queries, and a connection that is now allowed. */
function scans(): Denial[] {
  const now = new Date().toJSON();
  const common = { Service: "shop_db", Stack: "shop", Mode: "enforce", Count: 2, First: now, Last: now } as const;
  const inbound = (Peer: string, Port: number): Denial => {
    return { ...common, Direction: "from", PeerKind: "service", Network: "shop_default", Protocol: "tcp", Peer, Port };
  };
  const names = ["<img src=x onerror=alert(5)>", `${"x".repeat(240)}.example.com`];
  return [
    { ...inbound("shop_mail", 80), AllowedNow: true },
    ...names.map((Peer): Denial => ({ ...common, Direction: "to", PeerKind: "query", Peer })),
    ...Array.from({ length: 1000 }, (_, i) => inbound("shop_web", i + 1)),
    ...Array.from({ length: 50 }, (_, i) => inbound(`scanner${i}`, 22)),
  ];
}

/** Starts on the Network screen, and replaces the daemon's responses with responses that are slow to cause in a lab. */
export async function handleUnusualPolicyResponses(page: Page) {
  await page.route("**/allow/refused*", (route) => route.fulfill({ json: { Refused: scans() } }));
  await page.reload();
  await row(page, /shop_web shop_db 1\/tcp, 2\/tcp, 3\/tcp and 997 more denied 2,000/).waitFor();
  await row(page, /shop_db <img src=x onerror=alert\(5\)>, x+\.example\.com DNS query/).waitFor();
  assert.equal(await page.locator(".edge.enforce").count(), 20);
  assert.equal(await page.getByLabel("Denied connections").getByText("shop_mail").count(), 0);
  await page.getByLabel("Services with a network policy").getByRole("link", { name: "shop_db" }).click();
  await page.getByRole("button", { name: "Show more (952 rows)" }).waitFor();
  assert.equal(await page.locator("main img").count(), 0);
  assert(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), "a long name widens the page");

  await page.route("**/allow/refused*", (route) => route.fulfill({ status: 503, json: { message: "no leader" } }));
  await page.goBack();
  await page.getByText("Failed to load the denied connections: no leader").waitFor();
  await row(page, /shop_db inbound enforced/).waitFor();

  await page.route("**/allow/*", (route) => route.fulfill({ status: 404, json: { message: "page not found" } }));
  await page.getByLabel("Services with a network policy").getByRole("link", { name: "shop_db" }).click();
  await page.getByText("This service has no network policy").waitFor();
  assert.equal(await page.getByRole("alert").count(), 0);
  await page.unrouteAll();
}
