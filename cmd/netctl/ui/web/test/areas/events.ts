// The Events screen.

import assert from "node:assert/strict";
import type { Page } from "playwright-core";
import { checkScreen, netctl } from "../browser";
import { confirm, go, openService, press, row, socketOf } from "../user";

const service = "team_events";
/** The name of a label cannot contain spaces or equals signs. */
const label = "<img/src>?#%";

/** Creates a service whose tasks are rejected twice. The request goes to a manager that the web UI does not use. */
function createFailing(name: string, stack: string) {
  return netctl(
    ...["-H", socketOf("h2"), "service", "create", "--detach", "--no-resolve-image", "--name", name],
    ...["--label", `com.docker.stack.namespace=${stack}`, "--constraint", "node.hostname==h4", "--user", "missing"],
    ...["--restart-max-attempts", "1", "--restart-delay", "1ms", "shoal/whoami"],
  );
}

export async function admin(page: Page) {
  await go(page, "Events");
  await Promise.all([
    createFailing(service, "team"),
    createFailing("foreign_events", "foreign"),
    netctl(
      "container",
      "create",
      "--name",
      "events-box",
      "--network",
      "none",
      "--label",
      "user=mallory",
      "shoal/whoami",
    ),
  ]);
  await row(page, service, "was rejected on h4", "2 times").waitFor();
  await row(page, "foreign_events", "was rejected on h4").waitFor();
  await netctl(
    ...["-H", socketOf("h3"), "service", "update", "--detach", "--no-resolve-image", "--replicas", "0"],
    ...["--env-add", "PASSWORD=hunter2", "--label-add", `${label}=hunter2`, service],
  );
  await row(page, service, "added the variable PASSWORD", `added the label ${label}`, /root$/).waitFor();
  await row(page, "events-box", "Created from the image shoal/whoami").waitFor();
  assert.doesNotMatch(await page.innerText("main"), /hunter2|mallory/);
  await checkScreen(page, "events-admin");
  await Promise.all([netctl("container", "rm", "events-box"), netctl("service", "rm", "foreign_events")]);
  await row(page, "events-box", "Removed").waitFor();
}

export async function deployer(page: Page) {
  await go(page, "Events");
  await row(page, service, "was rejected on h4", "2 times").waitFor();
  await row(page, service, "Created").getByRole("link", { name: service }).waitFor();
  assert.equal(await row(page, "events-box").count(), 0);
  await openService(page, service);
  await press(page, "Remove");
  await confirm(page, service, "Remove");
  await go(page, "Events");
  await page.getByLabel("Search events").fill(`dana ${service}`);
  await row(page, service, "Removed", /dana$/).waitFor();
  await row(page, service, "Created").waitFor({ state: "detached" });
  await row(page, service).getByRole("link").waitFor({ state: "detached" });
  const events = await netctl(
    ...["-H", socketOf("h3"), "events", "--since", "1", "--until", "0s", "--filter", `service=${service}`],
    ...["--format", "{{.Type}} {{.Action}} {{.Actor.Attributes.user}}"],
  );
  assert.match(events, /^service create root$/m);
  assert.doesNotMatch(events, /^task/m);
}
