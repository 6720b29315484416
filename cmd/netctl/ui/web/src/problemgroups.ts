// Combines the problems that several nodes have in common.

import type { Problem } from "./types";

/** One card of the Health screen. A group of several nodes has texts that apply to all of its members. */
export interface ProblemGroup extends Problem {
  members: [Problem, ...Problem[]];
}

const reasonsShown = 10;

/** Groups the problems of nodes that differ only in the node's name and in numbers. It keeps the order of the list. */
export function groupProblems(list: Problem[], hostname: (nodeID?: string) => string): ProblemGroup[] {
  /** Replaces the name and ID of the problem's node where they are whole words. */
  const general = (p: Problem, text = "") =>
    text.replace(/[\w-]+(\.[\w-]+)*/g, (word) => (word === p.NodeID || word === hostname(p.NodeID) ? "NODE" : word));
  /** Splits "Node h1 is down" into "Node" and "is down". */
  const titleParts = (p: Problem) => /^(Node|Manager) NODE (.*)$/s.exec(general(p, p.Title))?.slice(1);
  const key = (p: Problem) => {
    const title = titleParts(p);
    if (!title || p.ServiceID) return p.ID;
    const reason = general(p, p.Reason).replace(/\d+/g, "0");
    return JSON.stringify([p.Kind, p.Severity, title, reason, general(p, p.Advice)]);
  };
  const groups = new Map<string, ProblemGroup["members"]>(); // the tests run on Node.js 18, which lacks Map.groupBy
  for (const p of list) {
    const members = groups.get(key(p));
    if (members) members.push(p);
    else groups.set(key(p), [p]);
  }
  return [...groups].map(([ID, members]) => {
    members.sort((a, b) => hostname(a.NodeID).localeCompare(hostname(b.NodeID), undefined, { numeric: true }));
    const [first] = members;
    if (members.length === 1) return { ...first, members };
    const [noun = "", predicate] = titleParts(first) ?? [];
    const reasons = members.slice(0, reasonsShown).map((p) => `${hostname(p.NodeID)}: ${p.Reason}`);
    if (members.length > reasonsShown) reasons.push(`and ${members.length - reasonsShown} more`);
    return {
      ID,
      Kind: first.Kind,
      Severity: first.Severity,
      Title: `Each of ${members.length} ${noun.toLowerCase()}s ${predicate}`,
      Reason: members.every((p) => p.Reason === first.Reason) ? first.Reason : reasons.join("\n"),
      Advice: general(first, first.Advice),
      Since: members.flatMap((p) => p.Since ?? []).sort((a, b) => Date.parse(b) - Date.parse(a))[0],
      members,
    };
  });
}
