// The changes that a user can make to a service, and their effects.

import { signal } from "@preact/signals";
import { call, get, message, path } from "./api";
import { alive, tasksOf } from "./cluster";
import type { Action } from "./confirm";
import type { Service, ServiceSpec, UpdateConfig } from "./docker";
import { isMissingImage, isVersionConflict } from "./dockermessages";
import { count, image, listed } from "./format";
import type { ServiceRow } from "./generated";
import { changedLabels } from "./nodechanges";
import { leaveAfter } from "./route";
import { interval, splitVariable } from "./spectext";

export const inspect = (row: ServiceRow) => get<Service>(path("api", "services", row.ID));

/** Replaces a specification. The managers reject the request if the specification has changed since query.version. */
export async function sendUpdate(id: string, spec: ServiceSpec, query: { version: number }, advice: string) {
  try {
    return (await call<{ Warnings?: string[] }>("POST", path("api", "services", id, "update"), query, spec)).Warnings;
  } catch (error) {
    if (!isVersionConflict(message(error))) throw error;
    throw new Error(`The service has changed ${advice}`);
  }
}

/** Sends the service as the dialog has described it. */
function update(s: Service, change: (spec: ServiceSpec) => void, query = {}) {
  change(s.Spec);
  const advice = "since this dialog was opened. Close the dialog and try again.";
  return sendUpdate(s.ID, s.Spec, { version: s.Version.Index, ...query }, advice);
}

export function rollout(row: ServiceRow, config: UpdateConfig = {}): string[] {
  if (row.Mode.endsWith("job")) return ["The job will run again."];
  const tasks = tasksOf(row.ID).filter(alive).length;
  if (tasks === 0) return ["No tasks are running. New tasks will start."];
  const { Parallelism: atOnce = 1, Delay: delay, Order: order, FailureAction: onFailure } = config;
  const pace = `${atOnce === 0 ? "all at once" : `${atOnce} at a time`}${delay ? `, ${interval(delay)} apart` : ""}`;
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

/**
 * Looks for an image in its registry and on the nodes, and returns it with its digest, so that all nodes run the same
 * image. If the lookup cannot decide whether the image exists, the result has the reason instead. It throws if the
 * name is certainly unusable.
 */
async function resolveImage(name: string): Promise<{ pinned?: string; doubt?: string }> {
  const parts = name.split("/");
  // A URL cannot carry these parts: the browser would look up another name.
  if (parts.some((part) => /^\.*$/.test(part))) {
    throw new Error(`"${name}" is not a valid image name. Enter a name such as registry.example/web:1.`);
  }
  try {
    const found = await get<{ Descriptor: { digest: string } }>(path("api", "distribution", ...parts, "json"));
    return { pinned: name.includes("@") ? name : `${name}@${found.Descriptor.digest}` };
  } catch (error) {
    const [status, text] = [(error as Error).cause, message(error)];
    if (status === 400 || status === 409) throw new Error(`Nothing was changed: ${text}`);
    if (status !== 404) return { doubt: text };
    if (isMissingImage(text)) {
      throw new Error(`Nothing was changed: neither the registry nor a reachable node has ${name}. Check the name.`);
    }
    return {
      doubt:
        "the registry requires credentials, so the name is mistyped or the image is private. " +
        "The check cannot use the credentials that are stored with the service, but the nodes will use them",
    };
  }
}

export async function changeImage(row: ServiceRow): Promise<Action> {
  const s = await inspect(row);
  /** The name about which the dialog has warned. */
  const unverified = signal<string | undefined>(undefined);
  return {
    title: `Update ${row.Name}`,
    verb: ({ value }) => (value === unverified.value ? "Update anyway" : "Update"),
    fields: { value: { label: "Image", initial: image(row.Image) } },
    effect: () => rollout(row, s.Spec.UpdateConfig),
    run: async ({ value = "" }) => {
      const { pinned = value, doubt } = value === unverified.value ? {} : await resolveImage(value);
      if (doubt) {
        unverified.value = value;
        throw new Error(`Cannot check that ${value} exists: ${doubt}.\nNothing has been changed yet.`);
      }
      if (pinned === row.Image) return [`${row.Name} already uses this image. Nothing was changed.`];
      return update(s, (spec) => (spec.TaskTemplate.ContainerSpec.Image = pinned));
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
    if (JSON.stringify(was.get(key)) === JSON.stringify(is.get(key))) return [];
    if (key !== "Env" && key !== "Labels") return [key];
    const entries = (value: object = {}) => (Array.isArray(value) ? value.map(splitVariable) : Object.entries(value));
    const names = changedLabels(new Map(entries(was.get(key))), new Map(entries(is.get(key))));
    return [names.length > 0 ? `${key} (${listed(names)})` : key];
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
    run: () => leaveAfter(call("DELETE", path("api", "services", row.ID)), "services"),
  };
}
