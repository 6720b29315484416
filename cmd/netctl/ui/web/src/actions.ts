// The changes that a user can make to a service, and their effects.

import { call, get, message, path } from "./api";
import { alive, tasksOf } from "./cluster";
import type { Action } from "./confirm";
import type { Service, ServiceSpec, UpdateConfig } from "./docker";
import { count, duration, image } from "./format";
import { link } from "./route";
import type { ServiceRow } from "./types";

export const inspect = (row: ServiceRow) => get<Service>(path("api", "services", row.ID));

/** Sends the service as the dialog has described it. The managers refuse that if somebody has changed it since. */
async function update(s: Service, change: (spec: ServiceSpec) => void, query = {}) {
  change(s.Spec);
  const to = path("api", "services", s.ID, "update");
  try {
    return (await call<{ Warnings?: string[] }>("POST", to, { version: s.Version.Index, ...query }, s.Spec)).Warnings;
  } catch (error) {
    if (!message(error).includes("out of sequence")) throw error;
    throw new Error("The service has changed since this dialog was opened. Close the dialog and try again.");
  }
}

function rollout(row: ServiceRow, config: UpdateConfig = {}): string[] {
  if (row.Mode.endsWith("job")) return ["The job will run again."];
  const tasks = tasksOf(row.ID).filter(alive).length;
  if (tasks === 0) return ["No tasks are running. New tasks will start."];
  const { Parallelism: atOnce = 1, Delay: delay, Order: order, FailureAction: onFailure } = config;
  const pace = `${atOnce === 0 ? "all at once" : `${atOnce} at a time`}${delay ? `, ${duration(delay / 1e9)} apart` : ""}`;
  const away = atOnce === 0 || atOnce >= tasks ? ", so the service will be briefly unavailable" : "";
  const failure = { continue: "the update continues", rollback: "the service is rolled back" }[onFailure ?? ""];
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
    fields: { value: { label: "Replicas", initial: String(has), number: true } },
    effect: ({ value = "" }) => {
      const more = Number(value) - has;
      if (!/^\d+$/.test(value) || more === 0) return [`The service has ${count(has, "replica")}.`];
      return [
        more > 0 ? `${count(more, "task")} will start.` : `${count(-more, "task")} will stop.`,
        ...(Number(value) === 0 && !row.Scale ? ["The service will be unavailable."] : []),
        ...(row.Scale ? [`Autoscaling (${row.Scale}) can change the number of replicas again.`] : []),
      ];
    },
    run: ({ value }) => update(s, (spec) => (spec.Mode.Replicated = { Replicas: Number(value) })),
  };
}

/** Returns the image with its digest, as the docker CLI sends it, so that all nodes run the same. */
async function pinned(name: string): Promise<[string, string[]]> {
  if (name.includes("@")) return [name, []];
  try {
    const to = path("api", "distribution", ...name.split("/"), "json");
    return [`${name}@${(await get<{ Descriptor: { digest: string } }>(to)).Descriptor.digest}`, []];
  } catch (error) {
    return [name, [`The update has started, but each node resolves ${name} separately: ${message(error)}`]];
  }
}

export async function changeImage(row: ServiceRow): Promise<Action> {
  const s = await inspect(row);
  return {
    title: `Update ${row.Name}`,
    verb: "Update",
    fields: { value: { label: "Image", initial: image(row.Image) } },
    effect: () => rollout(row, s.Spec.UpdateConfig),
    run: async ({ value = "" }) => {
      const [name, warnings] = await pinned(value);
      if (name === row.Image) return [`${row.Name} already uses this image. Nothing was changed.`];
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

/** Names the fields in which two specifications differ, as far down as those of the container. */
function differing(a: object = {}, b: object = {}): string[] {
  const [was, is] = [new Map(Object.entries(a)), new Map(Object.entries(b))];
  return [...new Set([...was.keys(), ...is.keys()])].flatMap((key) => {
    if (key === "TaskTemplate" || key === "ContainerSpec") return differing(was.get(key), is.get(key));
    return JSON.stringify(was.get(key)) === JSON.stringify(is.get(key)) ? [] : [key];
  });
}

export async function rollBack(row: ServiceRow): Promise<Action> {
  const s = await inspect(row);
  const before = s.PreviousSpec;
  if (!before) throw new Error(`${row.Name} has no previous version to roll back to.`);
  const changed = differing(before, s.Spec);
  const replicas = count(before.Mode.Replicated?.Replicas ?? 0, "replica");
  const sameTasks = differing(before.TaskTemplate, s.Spec.TaskTemplate).length === 0;
  return {
    title: `Roll back ${row.Name}`,
    verb: "Roll back",
    effect: () => [
      row.Update?.State.startsWith("rollback")
        ? "The last change was a rollback. This restores the version that was rolled back."
        : "The service will return to its previous version.",
      `Changed fields: ${changed.join(", ") || "none"}.`,
      ...(changed.includes("Image") ? [`The image will be ${image(before.TaskTemplate.ContainerSpec.Image)}.`] : []),
      ...(changed.includes("Mode") && !row.Scale ? [`The service will have ${replicas}.`] : []),
      sameTasks ? "No tasks will be replaced." : "Tasks that run a different version will be replaced.",
    ],
    run: () => update(s, () => {}, { rollback: "previous" }),
  };
}

export function removeService(row: ServiceRow): Action {
  return {
    title: `Remove ${row.Name}`,
    verb: "Remove",
    effect: () => [
      `${count(tasksOf(row.ID).filter(alive).length, "task")} will stop, and the logs will be deleted. Volumes are kept.`,
      "This cannot be undone.",
    ],
    run: async () => {
      await call("DELETE", path("api", "services", row.ID));
      location.hash = link(["services"]);
      return [];
    },
  };
}
