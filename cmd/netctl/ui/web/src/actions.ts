// What a person can do to services and nodes, and what will come of it.

import { call, get, message, path } from "./api";
import { alive, cluster, taskName, tasksOf, tasksOn } from "./cluster";
import type { Action } from "./confirm";
import type { Node, Service, ServiceSpec, UpdateConfig } from "./docker";
import { count, duration, image } from "./format";
import type { NodeRow, ServiceRow, TaskRow } from "./types";

export const inspect = (row: ServiceRow) => get<Service>(path("api", "services", row.ID));

/** Sends the service as the dialog has described it. The managers refuse that if somebody has changed it since. */
async function update(s: Service, change: (spec: ServiceSpec) => void, query = {}) {
  change(s.Spec);
  const to = path("api", "services", s.ID, "update");
  return (await call<{ Warnings?: string[] }>("POST", to, { version: s.Version.Index, ...query }, s.Spec)).Warnings;
}

function rollout(row: ServiceRow, config: UpdateConfig = {}): string[] {
  if (row.Mode.endsWith("job")) return ["The job runs again."];
  const tasks = tasksOf(row.ID).filter(alive).length;
  const { Parallelism: atOnce = 1, Delay: delay, Order: order, FailureAction: onFailure } = config;
  const pace = `${atOnce === 0 ? "all at once" : `${atOnce} at a time`}${delay ? `, ${duration(delay / 1e9)} apart` : ""}`;
  const away = atOnce === 0 || atOnce >= tasks ? ", so the service is away for a moment" : "";
  const failure = { continue: "the rest goes on", rollback: "the service is rolled back" }[onFailure ?? ""];
  return [
    `${count(tasks, "task")} will be replaced, ${pace}.`,
    order === "start-first" ? "Each new task starts before the old one stops." : `Each old task stops first${away}.`,
    `If a new task fails, ${failure ?? "the update pauses"}.`,
  ];
}

export async function scale(row: ServiceRow): Promise<Action> {
  const s = await inspect(row);
  const has = s.Spec.Mode.Replicated?.Replicas ?? 0;
  return {
    title: `Scale ${row.Name}`,
    verb: "Scale",
    field: { label: "Replicas", value: String(has), number: true },
    effect: (value) => {
      const more = Number(value) - has;
      if (!/^\d+$/.test(value) || more === 0) return [`It has ${count(has, "replica")} now.`];
      return [
        more > 0 ? `${count(more, "task")} will start.` : `${count(-more, "task")} will stop.`,
        ...(Number(value) === 0 && !row.Scale ? ["Nobody can reach the service then."] : []),
        ...(row.Scale ? [`It scales by its load (${row.Scale}), which will change the number again.`] : []),
      ];
    },
    run: (value) => update(s, (spec) => (spec.Mode.Replicated = { Replicas: Number(value) })),
  };
}

/** Returns the image with its digest, as the docker CLI sends it, so that all nodes run the same. */
async function pinned(name: string): Promise<[string, string[]]> {
  if (name.includes("@")) return [name, []];
  try {
    const to = path("api", "distribution", ...name.split("/"), "json");
    return [`${name}@${(await get<{ Descriptor: { digest: string } }>(to)).Descriptor.digest}`, []];
  } catch (error) {
    return [name, [`The update has begun, but each node looks for ${name} by itself: ${message(error)}`]];
  }
}

export async function changeImage(row: ServiceRow): Promise<Action> {
  const s = await inspect(row);
  return {
    title: `Update ${row.Name}`,
    verb: "Update",
    field: { label: "Image", value: image(row.Image) },
    effect: () => rollout(row, s.Spec.UpdateConfig),
    run: async (value) => {
      const [name, warnings] = await pinned(value);
      if (name === row.Image) return [`${row.Name} has this image already, so nothing has changed.`];
      return warnings.concat((await update(s, (spec) => (spec.TaskTemplate.ContainerSpec.Image = name))) ?? []);
    },
  };
}

export async function restart(row: ServiceRow): Promise<Action> {
  const s = await inspect(row);
  const next = (s.Spec.TaskTemplate.ForceUpdate ?? 0) + 1;
  return {
    title: `Restart ${row.Name}`,
    verb: "Restart",
    effect: () => rollout(row, s.Spec.UpdateConfig),
    run: () => update(s, (spec) => (spec.TaskTemplate.ForceUpdate = next)),
  };
}

export async function rollBack(row: ServiceRow): Promise<Action> {
  const s = await inspect(row);
  const before = s.PreviousSpec;
  if (!before) throw new Error(`${row.Name} has no earlier version to go back to.`);
  const [was, is] = [before, s.Spec].map((spec) => spec.Mode.Replicated?.Replicas);
  const sameTasks = JSON.stringify(before.TaskTemplate) === JSON.stringify(s.Spec.TaskTemplate);
  const updated = tasksOf(row.ID).filter((t) => alive(t) && !t.Outdated).length;
  return {
    title: `Roll ${row.Name} back`,
    verb: "Roll back",
    effect: () => [
      `It goes back to the version before its last change, with the image ${image(before.TaskTemplate.ContainerSpec.Image)}.`,
      ...(was !== is && !row.Scale ? [`That had ${count(was ?? 0, "replica")}; it has ${is} now.`] : []),
      ...(sameTasks ? [] : [`${count(updated, "task")} of the present version will be replaced.`]),
    ],
    run: () => update(s, () => {}, { rollback: "previous" }),
  };
}

async function changeNode(row: NodeRow, availability: string, labels = {}): Promise<undefined> {
  const n = await get<Node>(path("api", "nodes", row.ID));
  const spec = { ...n.Spec, Availability: availability, Labels: { ...n.Spec.Labels, ...labels } };
  await call("POST", path("api", "nodes", row.ID, "update"), { version: n.Version.Index }, spec);
}

function named(tasks: TaskRow[]): string {
  const most = 8;
  const rest = tasks.length > most ? ` and ${tasks.length - most} more` : "";
  return tasks.slice(0, most).map(taskName).join(", ") + rest;
}

export function drain(row: NodeRow): Action {
  const tasks = tasksOn(row.ID).filter(alive);
  const global = (t: TaskRow) => cluster.value.services.get(t.ServiceID)?.Mode.startsWith("global");
  const kinds: [TaskRow[], string][] = [
    [tasks.filter((t) => t.StartsFirst), "Will serve until a successor runs on another node"],
    [tasks.filter((t) => !t.StartsFirst && !global(t)), "Will stop first, and leave volumes of this node behind"],
    [tasks.filter(global), "Will stop until the node is back"],
  ];
  return {
    title: `Drain ${row.Hostname}`,
    verb: "Drain",
    effect: () => [
      "The node gets no new tasks.",
      ...kinds.filter(([some]) => some.length > 0).map(([some, what]) => `${what}: ${named(some)}.`),
    ],
    run: () => changeNode(row, "drain"),
  };
}

export function drainNow(row: NodeRow): Action {
  return {
    title: `Stop the tasks of ${row.Hostname} now`,
    verb: "Stop them",
    effect: () => [`Will stop without waiting for a successor: ${named(tasksOn(row.ID).filter(alive))}.`],
    run: () => changeNode(row, "drain", { "shoal.drain": "now" }),
  };
}

export function activate(row: NodeRow): Action {
  return {
    title: `Take ${row.Hostname} back into service`,
    verb: "Activate",
    effect: () => ["The node gets new tasks at once, and after a minute its share of those that can move."],
    run: () => changeNode(row, "active"),
  };
}

export function removeNode(row: NodeRow): Action {
  return {
    title: `Remove ${row.Hostname}`,
    verb: "Remove",
    effect: () => [
      "Do this only if the machine is gone for good. To come back, it must leave the swarm and join anew.",
    ],
    run: () => call("DELETE", path("api", "nodes", row.ID)),
  };
}
