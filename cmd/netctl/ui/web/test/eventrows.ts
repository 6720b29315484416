// Unit tests of src/eventrows.ts. "build check" runs them.

import assert from "node:assert/strict";
import type { DockerEvent } from "../src/docker";
import { EventRows } from "../src/eventrows";

let clock = 0;

function event(Type: string, Action: string, Attributes: Record<string, string> = {}): DockerEvent {
  const scope = Type === "container" ? "local" : "swarm";
  clock++;
  return { Type, Action, scope, Actor: { ID: "id", Attributes }, time: clock, timeNano: clock * 1e9 };
}

function rowsOf(...events: DockerEvent[]) {
  const rows = new EventRows();
  for (const e of events) rows.add(e);
  return rows.list().reverse();
}

const summary = (...events: DockerEvent[]) =>
  rowsOf(...events).map((r) => `${r.count}${r.failure ? "!" : ""} ${r.text}`);

const updates: [Record<string, string>, string?][] = [
  [{ name: "web", user: "anna" }],
  [{ "updatestate.new": "updating", constructor: "x" }],
  [{ reason: "moved: h2 is drained", "task.new": "t" }, "Task moved: h2 is drained"],
  [{ "env.added": "A,B", "labels.removed": "__proto__" }, "Added the variables A, B; removed the label __proto__"],
  [{ "memorylimit.old": "1024", "memorylimit.new": "" }, "Removed the memory limit (1 KiB)"],
  [{ "image.old": "web:1@sha256:aa", "image.new": "web:1@sha256:bb" }, "Changed the digest of the image web:1"],
  [{ changed: "DNSConfig,Resources.Limits.Pids,TTY" }, "Changed the DNS config, resources limits pids, TTY"],
  [{ "replicas.old": "1", "replicas.new": "0", forced: "true" }, "Scaled from 1 to 0; forced a restart"],
  [{ rollback: "true", message: "update rolled back", automatic: "true" }, "Update rolled back"],
];
for (const [attributes, want] of updates) assert.equal(rowsOf(event("service", "update", attributes))[0]?.text, want);

const fail = () => event("task", "fail", { name: "web.1.t", "service.id": "id", node: "h1", error: "no" });
const restart = () => event("service", "update", { forced: "true", user: "anna" });
assert.deepEqual(summary(fail(), event("service", "update"), fail(), restart(), fail()), [
  "2! Task web.1 failed on h1: no",
  "1 Forced a restart",
  "1! Task web.1 failed on h1: no",
]);

const exit = { name: "web.n1.t", "node.id": "n1", node: "h1", error: "task: non-zero exit (2)", exitCode: "2" };
assert.deepEqual(summary(event("task", "fail", exit)), ["1! Task web failed on h1 with exit code 2"]);

const repeated = restart();
assert.equal(rowsOf(repeated, repeated).length, 1);

const box = (action: string, exitCode = "1") => event("container", action, { exitCode, user: "a label" });
assert.deepEqual(
  summary(box("start"), box("die"), box("start"), box("die"), box("start"), box("kill"), box("die", "137")),
  ["2! Exited with code 1", "3 Started", "1 Exited with code 137"],
);
assert.equal(rowsOf(box("start"))[0]?.user, "");
assert.deepEqual(summary(box("exec_start: sh"), event("container", "start", { "com.docker.swarm.task.id": "t" })), []);

const secret = (action: string) => event("secret", action, { name: "key" });
assert.deepEqual(
  rowsOf(secret("create"), secret("remove"), secret("create")).map((r) => r.removed),
  [true, true, false],
);
