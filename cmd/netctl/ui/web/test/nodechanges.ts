// Unit tests of src/nodechanges.ts. "build check" runs them.

import assert from "node:assert/strict";
import type { Node } from "../src/docker";
import { labelOf, mergeLabels, roleEffects } from "../src/nodechanges";

const labels = (text: string) => new Map(new URLSearchParams(text));
const merge = (before: string, after: string, current: string) =>
  mergeLabels(labels(before), labels(after), labels(current));

assert.deepEqual(merge("a=1&b=1&c=1", "b=2&c=1&__proto__=", "a=1&b=1&d=1"), labels("b=2&d=1&__proto__="));
assert.deepEqual(merge("a=1", "a=2", "a=2"), labels("a=2"));
assert.throws(() => merge("a=1", "", "a=2"), /label a has changed/);
assert.throws(() => merge("", "a=1", "a=2"), /label a has changed/);

const constraints = ["node.labels.a.b==1", " Node.Labels.a != x==y", "engine.labels.a==1"];
assert.deepEqual(constraints.map(labelOf), ["a.b", "a", undefined]);

/** Changes the role of the first node. L is the leader, M a manager, W a worker, and lowercase means down. */
function effects(cluster: string, connected = ""): string {
  const all = [...cluster].map((letter, i): Node => {
    const [up, manager] = [letter === letter.toUpperCase(), letter.toUpperCase() !== "W"];
    return {
      ID: String(i),
      Version: { Index: 1 },
      Description: {},
      Spec: { Role: manager ? "manager" : "worker", Availability: "active" },
      Status: { State: up ? "ready" : "down" },
      ManagerStatus: manager ? { Leader: letter === "L", Reachability: up ? "reachable" : "unreachable" } : undefined,
    };
  });
  return roleEffects(all, "0", all[0]?.ManagerStatus ? "worker" : "manager", connected).join(" ");
}

assert.match(effects("WL"), /2 managers with a quorum of 2, and will tolerate no manager failure\. An even/);
assert.match(effects("WLM"), /3 managers with a quorum of 2, and will tolerate 1 manager failure\.$/);
assert.match(effects("WLMm"), /4 managers with a quorum of 3.*count as failures: 1/);
assert.match(effects("mLM"), /is down.*2 managers/);
assert.match(effects("LMM", "0"), /is the leader.*web UI is connected/);
assert.doesNotMatch(effects("MLM", "1"), /leader|web UI/);
assert.throws(() => effects("wL"), /is down/);
assert.throws(() => effects("LW"), /last manager/);
assert.throws(() => effects("MLm"), /lose quorum.*1 of the other 2/);
