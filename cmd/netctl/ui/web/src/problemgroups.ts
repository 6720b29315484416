// Orders problems, and combines the problems that several nodes have in common.

import { type Problem, problemKinds } from "./generated";

/** One card of the Health screen. A group of several nodes has texts that apply to all of its members. */
export interface ProblemGroup extends Problem {
  members: [Problem, ...Problem[]];
}

const reasonsShown = 10;

/** Orders problems as overview.Sort does for netctl status. */
export function compareProblems(a: Problem, b: Problem): number {
  const by = (key: (p: Problem) => string | number) => Number(key(a) > key(b)) - Number(key(a) < key(b));
  return (
    by((p) => p.Severity) ||
    by((p) => problemKinds.indexOf(p.Kind)) ||
    by((p) => (p.Since ? Date.parse(p.Since) : 0)) ||
    by((p) => Number(p.Since?.match(/\.\d+/)?.[0] ?? 0)) || // Date.parse drops the nanoseconds
    by((p) => p.ID)
  );
}

/** Reports whether the problem is about a node itself. Its title is then a noun, the node's name and a predicate. */
const isAboutNode = (p: Problem) =>
  p.Kind === "node" || p.Kind === "node-down" || p.Kind === "managers" || p.Code === "containers-unchecked";

/** Groups the problems of different nodes that have the same code. It keeps the order of the list. */
export function groupProblems(list: Problem[], hostname: (nodeID?: string) => string): ProblemGroup[] {
  const name = (p: Problem) => hostname(p.NodeID);
  const noun = (p: Problem) => p.Title.slice(0, p.Title.indexOf(" "));
  const predicate = (p: Problem) => p.Title.slice(`${noun(p)} ${name(p)} `.length);
  const withoutID = (p: Problem, text = "") => text.replaceAll(p.NodeID ?? "", "NODE");
  // Managers of older releases send no Code.
  const code = (p: Problem) => p.Code ?? [noun(p), predicate(p), withoutID(p, p.Advice)];
  const groups = new Map<string, ProblemGroup["members"]>();
  for (const p of list) {
    let key = isAboutNode(p) && name(p) ? JSON.stringify([code(p), p.Severity, p.Remedy]) : p.ID;
    // A node can report a code several times, such as for two ports. Each report goes to another group.
    while (groups.get(key)?.some((member) => member.NodeID === p.NodeID)) key += "+";
    const members = groups.get(key);
    if (members) members.push(p);
    else groups.set(key, [p]);
  }
  return [...groups].map(([ID, members]) => {
    members.sort((a, b) => name(a).localeCompare(name(b), undefined, { numeric: true }));
    const [first] = members;
    if (members.length === 1) return { ...first, members };
    // The texts have the same template, so a word is a node's name only where the texts differ.
    const shared = (field: "Advice" | "RemedyAdvice") => {
      const [words = [], ...others] = members.map((p) => withoutID(p, p[field]).split(" "));
      return words
        .map((w, i) => (others.every((other) => other[i] === w) ? w : w.replace(name(first), "NODE")))
        .join(" ");
    };
    const reasons = members.slice(0, reasonsShown).map((p) => `${name(p)}: ${p.Reason}`);
    if (members.length > reasonsShown) reasons.push(`and ${members.length - reasonsShown} more`);
    return {
      ...first,
      ID,
      Title: `Each of ${members.length} ${noun(first).toLowerCase()}s ${predicate(first)}`,
      Reason: members.every((p) => p.Reason === first.Reason) ? first.Reason : reasons.join("\n"),
      Advice: shared("Advice"),
      RemedyAdvice: shared("RemedyAdvice"),
      Since: members.flatMap((p) => p.Since ?? []).sort((a, b) => Date.parse(b) - Date.parse(a))[0],
      members,
    };
  });
}
