// The actions of a user that several browser tests need.

import { execFile } from "node:child_process";
import { promisify } from "node:util";
import type { Page } from "playwright-core";
import { netctl, setting } from "./browser";

export const hostile = "<img src=x onerror=alert(3)>/?#%";

export const press = (page: Page, name: string) => page.getByRole("button", { name, exact: true }).last().click();
export const see = (page: Page, text: string | RegExp) => page.getByText(text).first().waitFor();

/** Opens another screen. The one before is still drawn when the click returns, and may have links of the same names. */
export async function go(page: Page, screen: string) {
  const screens = page.getByLabel("Screens");
  await screens.getByRole("link", { name: screen }).click();
  await screens.locator("[aria-current=page]", { hasText: screen }).waitFor();
}

export async function openService(page: Page, name: string) {
  await go(page, "Services");
  await page.getByRole("link", { name, exact: true }).click();
}

/** Confirms the dialog, once it says what will happen. */
export async function confirm(page: Page, effect: string | RegExp, verb: string) {
  await page.getByRole("dialog").getByText(effect).waitFor();
  await press(page, verb);
  await page.getByRole("dialog").waitFor({ state: "detached" });
}

/** The tests of one area of the web UI. See roles.ts for the cluster that they start with, and must restore. */
export interface Area {
  admin: (page: Page) => Promise<void>;
  deployer: (page: Page) => Promise<void>;
}

/** Returns the address of a host's API, such as that of h2, for netctl -H. */
export const socketOf = (host: string) => `unix://${setting("LAB")}/${host}/shoal.sock`;

/** Runs a command of labctl, such as kill, on the test's lab. */
export const labctl = (...args: string[]) => promisify(execFile)(setting("LABCTL"), ["-dir", setting("LAB"), ...args]);

/** Creates a user, and returns the environment with which netctl acts as that user. */
export async function createUser(directory: string, name: string, ...flags: string[]): Promise<Record<string, string>> {
  await netctl("user", "create", "--output", `${directory}/${name}`, ...flags, name);
  return {
    DOCKER_HOST: `tcp://${setting("H1")}:2376`,
    DOCKER_TLS_VERIFY: "1",
    DOCKER_CERT_PATH: `${directory}/${name}`,
  };
}

/** Runs netctl on a host of the lab. */
export const on = (host: string, ...args: string[]) => netctl("-H", socketOf(host), ...args);

export const inspect = async (kind: string, name: string) => JSON.parse(await netctl(kind, "inspect", name))[0];

/** Returns the table rows that contain all of the texts. */
export const row = (page: Page, ...texts: (string | RegExp)[]) =>
  texts.reduce((rows, hasText) => rows.filter({ hasText }), page.getByRole("row"));
