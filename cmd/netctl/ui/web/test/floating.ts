// Unit tests of src/floating.ts. "build check" runs them.

import assert from "node:assert/strict";
import { candidates, details, tone } from "../src/floating";
import type { Address } from "../src/generated";

const base: Address = {
  ID: "a",
  Name: "web",
  VRID: 1,
  Addrs: ["192.168.1.80"],
  Holder: "h1",
  Candidates: [{ Node: "h1" }],
};
const drained = (Node: string) => ({ Node, Degraded: "drained" });
const many = Array.from({ length: 10 }, (_, i) => ({ Node: `h${i}` }));

// Each case has the difference from base, the tone, the candidates and the details.
const cases: [Partial<Address>, string, string, string[]][] = [
  [{}, "good", "h1", []],
  [{ Candidates: many, MovingTo: "h2" }, "good", "h0, h1, h2, h3, h4, h5, h6, h7 and 2 more", ["Moving to h2"]],
  [{ Candidates: [{ Node: "h1" }, drained("h2")] }, "good", "h1, h2 (degraded)", ["h2 is degraded: drained"]],
  [{ Candidates: [drained("h1")] }, "warn", "h1 (degraded)", ["h1 is degraded: drained"]],
  [{ OtherHolders: ["h2"] }, "bad", "h1", ["Also held by h2"]],
  [{ Conflict: "in use" }, "bad", "h1", ["Conflict: in use"]],
  [{ Holder: "" }, "bad", "h1", []],
  [
    {
      Holder: "",
      Candidates: undefined,
      Conflict: "in use",
      Ineligible: [{ State: "conflict", Reason: "in use", Nodes: ["h1"], Count: 3 }],
    },
    "bad",
    "none",
    ["Not eligible: h1 and 2 more: in use"],
  ],
];

for (const [difference, ...want] of cases) {
  const a = { ...base, ...difference };
  assert.deepEqual([difference, tone(a), candidates(a), details(a)], [difference, ...want]);
}
