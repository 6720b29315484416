// The consequences of changing a node's labels or role. These functions send no requests.

import type { Node } from "./docker";
import { count } from "./format";

type Labels = Map<string, string>;

/** Returns the names of the labels that are added, changed or removed. */
export function changedLabels(before: Labels, after: Labels): string[] {
  return [...new Set([...before.keys(), ...after.keys()])].filter((name) => before.get(name) !== after.get(name));
}

/** Applies the user's edit to the current labels. It throws if another user has changed one of the edited labels. */
export function mergeLabels(before: Labels, after: Labels, current: Labels): Labels {
  const merged = new Map(current);
  for (const name of changedLabels(before, after)) {
    const value = after.get(name);
    if (current.get(name) !== before.get(name) && current.get(name) !== value) {
      throw new Error(`The label ${name} has changed since this dialog was opened. Close the dialog and try again.`);
    }
    if (value === undefined) merged.delete(name);
    else merged.set(name, value);
  }
  return merged;
}

/** Returns the node label that a placement constraint tests. */
export const labelOf = (constraint: string) => /^\s*node\.labels\.(.+?)\s*[=!]=/i.exec(constraint)?.[1];

/** Describes the quorum of a number of managers. */
export function quorum(managers: number): string[] {
  const tolerated = Math.floor((managers - 1) / 2);
  const failures = tolerated ? count(tolerated, "manager failure") : "no manager failure";
  return [
    `The cluster will have ${count(managers, "manager")} with a quorum of ${managers - tolerated}, and will tolerate ${failures}.`,
    ...(managers % 2 ? [] : ["An even number of managers is no more reliable than one manager fewer."]),
  ];
}

/** Describes a promotion or demotion. It throws if the change cannot succeed. connected is the web UI's manager. */
export function roleEffects(all: Node[], id: string, role: string, connected: string): string[] {
  const node = all.find((n) => n.ID === id);
  if (!node) throw new Error("The node has been removed.");
  const others = all.filter((n) => n !== node && n.Spec.Role === "manager" && n.ManagerStatus);
  const unreachable = others.filter((n) => n.ManagerStatus?.Reachability === "unreachable").length;
  const down = node.Status.State !== "ready";
  const warning = unreachable ? [`Unreachable managers already count as failures: ${unreachable}.`] : [];
  if (role === "manager") {
    if (down) throw new Error("This node is down, so it cannot become a manager. Start the node first.");
    return ["The node will store all secrets and can control the cluster.", ...quorum(others.length + 1), ...warning];
  }
  if (others.length === 0) throw new Error("This node is the last manager. Promote another node first.");
  if (unreachable >= others.length / 2) {
    throw new Error(
      `The cluster would lose quorum, because only ${others.length - unreachable} of the other ${others.length} ` +
        "managers would be reachable. Start or demote the unreachable managers first.",
    );
  }
  return [
    down ? "This node is down. It will be a worker when it returns." : "The node's tasks keep running.",
    ...quorum(others.length),
    ...warning,
    ...(node.ManagerStatus?.Leader ? ["This node is the leader. Another manager will become the leader."] : []),
    ...(id === connected ? ["The web UI is connected to this manager, and will need another manager."] : []),
  ];
}
