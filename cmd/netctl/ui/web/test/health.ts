// Unit tests of the Health screen's grouping, and of rounding. "build check" runs them.

import assert from "node:assert/strict";
import { bytes, number } from "../src/format";
import { groupProblems } from "../src/problemgroups";
import type { Problem } from "../src/types";

const hostname = (id = "") => id.replace("id-", "");

function onNode(name: string, predicate: string, Reason: string, more: Partial<Problem> = {}): Problem {
  const [ID, NodeID, Title] = [`${name} ${Reason}`, `id-${name}`, `Node ${name} ${predicate}`];
  return { ID, NodeID, Title, Reason, Kind: "node", Severity: "error", Advice: `Run rm ${NodeID}.`, ...more };
}

const cards = (...list: Problem[]) => groupProblems(list, hostname).map((g) => [g.Title, g.Reason, g.Advice]);

assert.deepEqual(cards(onNode("a", "is down", "a timeout"), onNode("b", "is busy", "load")), [
  ["Node a is down", "a timeout", "Run rm id-a."],
  ["Node b is busy", "load", "Run rm id-b."],
]);
assert.deepEqual(cards(onNode("h1.example.com", "is down", "timeout"), onNode("h10", "is down", "timeout")), [
  ["Each of 2 nodes is down", "timeout", "Run rm NODE."],
]);
assert.deepEqual(cards(onNode("h1", "is full", "9% free"), onNode("h2", "is full", "10% free")), [
  ["Each of 2 nodes is full", "h1: 9% free\nh2: 10% free", "Run rm NODE."],
]);
for (const difference of [{ Reason: "other" }, { Severity: "notice" }, { ServiceID: "s" }] as const) {
  assert.equal(cards(onNode("h1", "fails", "x"), onNode("h2", "fails", "x", difference)).length, 2);
}
const fifty = cards(...Array.from({ length: 50 }, (_, i) => onNode(`h${i}`, "is full", `${i}% free`)));
assert.match(fifty[0]?.[1] ?? "", /h9: 9% free\nand 40 more$/);

assert.deepEqual(
  [0, 0.000792, 0.01, 0.0456, 0.999, 1.234, 56.78, 1234].map((n) => number(n)),
  ["0", "<0.01", "0.01", "0.05", "1", "1.23", "56.8", "1,230"],
);
assert.deepEqual(
  [0, 0.004, 1536].map((n) => bytes(n)),
  ["0 B", "1 B", "1.5 KiB"],
);
