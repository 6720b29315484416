// The changes that an admin can make to a node, and their effects.

import { call, get, path } from "./api";
import { alive, cluster, connectedHost, taskName, tasksOn } from "./cluster";
import type { Action } from "./confirm";
import type { Node } from "./docker";
import { listed } from "./format";
import type { NodeRow, TaskRow } from "./generated";
import { roleEffects } from "./nodechanges";

export const inspectNode = (row: NodeRow) => get<Node>(path("api", "nodes", row.ID));

/** Changes fields of the node's current spec. The managers reject the update if the spec has changed in between. */
export async function changeNode(row: NodeRow, change: (spec: Node["Spec"]) => Partial<Node["Spec"]>) {
  const { Spec: spec, Version: version } = await inspectNode(row);
  const to = path("api", "nodes", row.ID, "update");
  return call<undefined>("POST", to, { version: version.Index }, { ...spec, ...change(spec) });
}

const named = (tasks: TaskRow[]) => listed(tasks.map(taskName));

export function drain(row: NodeRow): Action {
  const tasks = tasksOn(row.ID).filter(alive);
  const global = (t: TaskRow) => cluster.value.services.get(t.ServiceID)?.Mode.startsWith("global");
  const kinds: [TaskRow[], string][] = [
    [tasks.filter((t) => t.StartsFirst), "Will run until replaced, or for 30 s if no other node is suitable"],
    [
      tasks.filter((t) => !t.StartsFirst && !global(t)),
      "Will stop before being replaced (local volumes stay on this node)",
    ],
    [tasks.filter(global), "Will stop until the node is active again"],
  ];
  return {
    title: `Drain ${row.Hostname}`,
    verb: "Drain",
    effect: () => [
      "No new tasks will be scheduled on this node.",
      ...kinds.filter(([some]) => some.length > 0).map(([some, what]) => `${what}: ${named(some)}.`),
    ],
    run: () => changeNode(row, () => ({ Availability: "drain" })),
  };
}

export function drainNow(row: NodeRow): Action {
  return {
    title: `Stop the tasks on ${row.Hostname} now`,
    verb: "Stop tasks",
    effect: () => [`Will stop without waiting for a replacement: ${named(tasksOn(row.ID).filter(alive))}.`],
    run: () => changeNode(row, (spec) => ({ Availability: "drain", Labels: { ...spec.Labels, "shoal.drain": "now" } })),
  };
}

export function activate(row: NodeRow): Action {
  return {
    title: `Activate ${row.Hostname}`,
    verb: "Activate",
    effect: () => ["The node accepts new tasks immediately. Existing tasks are rebalanced after a minute."],
    run: () => changeNode(row, () => ({ Availability: "active" })),
  };
}

export async function changeRole(row: NodeRow): Promise<Action> {
  const [role, verb] = row.Role === "manager" ? ["worker", "Demote"] : ["manager", "Promote"];
  const all = await get<Node[]>("api/nodes");
  const effects = roleEffects(all, row.ID, role, connectedHost.value?.Swarm.NodeID ?? "");
  return {
    title: `${verb} ${row.Hostname} to a ${role}`,
    verb,
    effect: () => effects,
    run: () => changeNode(row, () => ({ Role: role })),
  };
}

export function removeNode(row: NodeRow): Action {
  const manager = row.Role === "manager";
  return {
    title: `Remove ${row.Hostname}`,
    verb: "Remove",
    effect: () => [
      "Remove a node only if it is permanently lost. To return, it must leave the cluster and join again.",
      ...(manager ? ["This manager will be demoted first. Promote another node to replace it."] : []),
    ],
    run: async () => {
      if (manager) await changeNode(row, () => ({ Role: "worker" }));
      await call("DELETE", path("api", "nodes", row.ID));
      return [];
    },
  };
}
