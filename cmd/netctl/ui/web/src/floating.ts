// Describes floating addresses in the words of netctl address ls.

import type { Address } from "./generated";

const namesShown = 8;

function names(list: string[], count = list.length): string {
  const shown = list.slice(0, namesShown);
  return shown.join(", ") + (count > shown.length ? ` and ${count - shown.length} more` : "");
}

export const candidates = (a: Address) =>
  names((a.Candidates ?? []).map((c) => (c.Degraded ? `${c.Node} (degraded)` : c.Node))) || "none";

/** Returns the style of the holder's badge. */
export function tone(a: Address): "good" | "warn" | "bad" {
  if (!a.Holder || a.Conflict || a.OtherHolders) return "bad";
  return a.Candidates?.some((c) => c.Node === a.Holder && c.Degraded) ? "warn" : "good";
}

/** Explains conflicts, and why nodes are degraded or not eligible. */
export function details(a: Address): string[] {
  const ineligible = a.Ineligible ?? [];
  const degraded = (a.Candidates ?? []).filter((c) => c.Degraded).slice(0, namesShown);
  return [
    a.MovingTo && `Moving to ${a.MovingTo}`,
    a.OtherHolders && `Also held by ${names(a.OtherHolders)}`,
    a.Conflict && !ineligible.some((g) => g.Reason === a.Conflict) && `Conflict: ${a.Conflict}`,
    ...degraded.map((c) => `${c.Node} is degraded: ${c.Degraded}`),
    ...ineligible.map((g) => `Not eligible: ${names(g.Nodes ?? [], g.Count)}: ${g.Reason}`),
  ].filter((line): line is string => Boolean(line));
}
