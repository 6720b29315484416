// Unit tests of the Health screen's order, groups and advice, and of rounding. "build check" runs them.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { bytes, number } from "../src/format";
import type { Problem, Role } from "../src/generated";
import { adviceWithoutCommand, problemLinks } from "../src/problemadvice";
import { compareProblems, groupProblems } from "../src/problemgroups";

const base: Problem = { ID: "a", Kind: "node", Severity: "error", Title: "" };
const hostname = (id = "") => id.replace("id-", "");

function onNode(name: string, predicate: string, Reason: string, more: Partial<Problem> = {}): Problem {
  const [ID, NodeID, Title] = [`${name} ${Reason}`, `id-${name}`, `Node ${name} ${predicate}`];
  return { ...base, ID, NodeID, Title, Reason, Code: predicate, Advice: `If it is down, rm ${NodeID}.`, ...more };
}

const cards = (...list: Problem[]) => groupProblems(list, hostname).map((g) => [g.Title, g.Reason, g.Advice]);
const names = ["is", "Node", "down", "NODE", "h1.example.com"];

// Managers of older releases send no Code.
for (const release of [{}, { Code: undefined }]) {
  const down = (name: string, reason = "timeout") => onNode(name, "is down", reason, release);
  assert.deepEqual(cards(down("a"), onNode("b", "is busy", "load", release)), [
    ["Node a is down", "timeout", "If it is down, rm id-a."],
    ["Node b is busy", "load", "If it is down, rm id-b."],
  ]);
  for (const name of names) {
    assert.deepEqual(cards(down(name), down("z")), [["Each of 2 nodes is down", "timeout", "If it is down, rm NODE."]]);
  }
  assert.deepEqual(
    cards(down("a", "x"), down("a", "y"), down("b", "z")).map((card) => card.slice(0, 2)),
    [
      ["Each of 2 nodes is down", "a: x\nb: z"],
      ["Node a is down", "y"],
    ],
  );
  for (const difference of [{ Code: "other" }, { Severity: "notice" }, { Remedy: "remove-node" }] as const) {
    assert.equal(cards(down("a"), { ...down("b"), ...difference }).length, 2);
  }
  assert.equal(cards({ ...down("a"), Kind: "drain" }, { ...down("b"), Kind: "drain" }).length, 2);
}
for (const name of names) {
  const list = [name, "z"].map((n) => onNode(n, "repaired", "", { Advice: `Node is down: --node ${n}.` }));
  assert.equal(cards(...list)[0]?.[2], "Node is down: --node NODE.");
}
const fifty = cards(...Array.from({ length: 50 }, (_, i) => onNode(`h${i}`, "is full", `${i}% free`)));
assert.match(fifty[0]?.[1] ?? "", /h9: 9% free\nand 40 more$/);

const ordered: Problem[] = [
  { ...base, Kind: "node-down", Since: "2026-01-02T00:00:00Z" },
  { ...base, ID: "Z" },
  base,
  { ...base, ID: "d", Since: "2026-01-01T02:00:00+02:00" },
  { ...base, ID: "c", Since: "2026-01-01T00:00:00.0000001Z" },
  { ...base, ID: "b", Since: "2026-01-01T00:00:01Z" },
  { ...base, Kind: "managers", Severity: "notice" },
];
assert.deepEqual([...ordered].reverse().sort(compareProblems), ordered);

const removable = ["a", "bb"].map((name) => onNode(name, "is down", "", { RemedyAdvice: `rm id-${name}.` }));
for (const p of [...removable, ...groupProblems(removable, hostname)]) {
  assert.equal(adviceWithoutCommand(p), "If it is down,");
}
assert.equal(adviceWithoutCommand({ ...base, Advice: "Run rm." }), "Run rm.");

const links: [Partial<Problem>, Role, string[]][] = [
  [{}, "admin", []],
  [{ TaskID: "t" }, "reader", ["services/web/logs"]],
  [{ Cause: "unhealthy" }, "deployer", ["services/web/logs"]],
  [{ Code: "service-policy-watching" }, "deployer", ["services/web/policy"]],
  [{ Code: "network-policy-watching" }, "reader", ["network"]],
  [{ Code: "network-policy-watching" }, "deployer", []],
  [{ Code: "disk-nearly-full" }, "admin", ["resources", "resources/images"]],
];
for (const [p, Role, want] of links) {
  const got = problemLinks({ ...base, ...p }, "web", { User: "anna", Role }).map(([, to]) => to.join("/"));
  assert.deepEqual([p, got], [p, want]);
}

// The reference is generated from the Go declarations. It must have the codes and the titles that the web UI expects.
const reference = readFileSync("../../../../docs/reference/problems.md", "utf8");
for (const [, codes] of readFileSync("src/problemadvice.ts", "utf8").matchAll(/has\((".*?")\)/g)) {
  for (const code of JSON.parse(`[${codes}]`)) assert(reference.includes(`- \`${code}\``), `unknown code ${code}`);
}
const ofNodes = reference.split("\n## ").filter((section) => /^node(-down)?\n/.test(section));
assert.equal(ofNodes.length, 2);
for (const [line] of ofNodes.join("\n").matchAll(/^- .*/gm)) assert.match(line, /: \*\w+ NODE /);

assert.deepEqual(
  [0, 0.000792, 0.01, 0.0456, 0.999, 1.234, 56.78, 1234].map((n) => number(n)),
  ["0", "<0.01", "0.01", "0.05", "1", "1.23", "56.8", "1,230"],
);
assert.deepEqual(
  [0, 0.004, 1536].map((n) => bytes(n)),
  ["0 B", "1 B", "1.5 KiB"],
);
