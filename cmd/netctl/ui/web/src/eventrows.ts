// Converts events into the rows of the Events screen. docs/reference/events.md lists the attributes.

import type { DockerEvent } from "./docker";
import { withoutExitCode } from "./dockermessages";
import { bytes, image } from "./format";

export interface EventRow {
  key: string;
  /** The most recent of the events that the row combines. */
  event: DockerEvent;
  /** The type, ID and name of the object. For a task failure, the object is the service. */
  type: string;
  id: string;
  name: string;
  text: string;
  /** Empty if the user is unknown, or if Shoal made the change. */
  user: string;
  automatic: boolean;
  failure: boolean;
  count: number;
  /** The time of the first event, in seconds. */
  since: number;
  removed: boolean;
}

type Attributes = Record<string, string>;

const list = (names: string) => names.replaceAll(",", ", ");
const same = (value: string) => value;
const size = (value: string) => bytes(Number(value));

/** The attributes that list names, with their nouns. */
const collections = {
  env: "variable",
  labels: "label",
  containerlabels: "container label",
  secrets: "secret",
  configs: "config",
};

/** The attributes that have an old and a new value, with their nouns and formats. */
const settings: Record<string, [string, (value: string) => string]> = {
  image: ["image", image],
  cpulimit: ["CPU limit", same],
  memorylimit: ["memory limit", size],
  cpureservation: ["CPU reservation", same],
  memoryreservation: ["memory reservation", size],
  ports: ["ports", list],
  constraints: ["constraints", list],
  availability: ["availability", same],
  role: ["role", same],
};

const phrases = new Map([
  ["forced=true", "forced a restart"],
  ["rotated=true", "rotated the content"],
  ["registryauth=changed", "changed the registry credentials"],
  ["updatestate.new=completed", "completed the update"],
  ["updatestate.new=rollback_completed", "completed the rollback"],
  ["state.new=down", "the node is down"],
  ["state.new=disconnected", "the node is disconnected"],
  ["state.new=ready", "the node is ready"],
  ["busy.new=true", "the node is busy"],
  ["busy.new=false", "the node is no longer busy"],
  ["leader.new=true", "the node became the leader"],
  ["reachability.new=unreachable", "the manager is unreachable"],
  ["reachability.new=reachable", "the manager is reachable"],
]);

/** Converts the name of an API field, such as UpdateConfig or Resources.Limits.Pids, into words. */
const words = (field: string) =>
  field
    .replace(/([a-z])\.?(?=[A-Z])|([A-Z])(?=[A-Z][a-z]{2})/g, "$1$2 ")
    .replace(/[A-Z][a-z]+/g, (w) => w.toLowerCase());

function* changes(a: Attributes): Generator<string> {
  if (a.rollback) yield a.automatic ? (a.message ?? "") : "rolled back";
  else if (a.message) yield a.message;
  else if (a["updatestate.old"] === "paused" && a["updatestate.new"] === "updating") yield "resumed the update";
  if (a.reason) yield a["task.new"] ? `task ${a.reason}` : a.reason;
  else if (a["replicas.new"]) yield `scaled from ${a["replicas.old"]} to ${a["replicas.new"]}`;
  if (a["problem.new"] !== undefined) yield a["problem.new"] || "autoscaling works again";
  for (const [key, [noun, format]] of Object.entries(settings)) {
    if (a[`${key}.new`] === undefined) continue;
    const [old, now] = [a[`${key}.old`], a[`${key}.new`]].map((value) => value && format(value));
    if (!old) yield `set the ${noun} to ${now}`;
    else if (!now) yield `removed the ${noun} (${old})`;
    else if (old === now) yield `changed the ${key === "image" ? `digest of the image ${now}` : noun}`;
    else yield `changed the ${noun} from ${old} to ${now}`;
  }
  for (const [key, noun] of Object.entries(collections)) {
    for (const verb of ["added", "changed", "removed"]) {
      const names = a[`${key}.${verb}`];
      if (names) yield `${verb} the ${noun}${names.includes(",") ? "s" : ""} ${list(names)}`;
    }
  }
  // The mode of a service cannot change, only its numbers of tasks.
  if (a.changed) yield `changed the ${list(words(a.changed.replace(/(^|,)Mode\b/, "$1Replicas")))}`;
  // Scheduled runs would fill the screen.
  if (a.run && a.user) yield "started the job";
  for (const [key, value] of Object.entries(a)) yield phrases.get(`${key}=${value}`) ?? "";
}

function containerText(action: string, a: Attributes): string {
  if (a["com.docker.swarm.task.id"]) return "";
  if (action.startsWith("health_status: ")) return action.replace("health_status:", "became");
  return (
    {
      create: `created from the image ${image(a.image ?? "")}`,
      start: "started",
      die: `exited with code ${a.exitCode}`,
      oom: "ran out of memory",
      destroy: "removed",
    }[action] ?? ""
  );
}

/** Describes an event. The result is empty if nothing changed that concerns a user. */
function describe({ Type, Action, scope, Actor: { Attributes: a = {} } }: DockerEvent): string {
  if (Type === "container") return containerText(Action, a);
  if (scope !== "swarm") return "";
  if (Type === "task") {
    const task = a.name?.replace(/\.[^.]*$/, "").replace(`.${a["node.id"]}`, "");
    const verb = Action === "fail" ? "failed" : "was rejected";
    const code = a.exitCode ? ` with exit code ${a.exitCode}` : "";
    const cause = withoutExitCode(a.error);
    return `task ${task} ${verb} on ${a.node ?? "a removed node"}${code}${cause ? `: ${cause}` : ""}`;
  }
  if (Action === "release") return `released the copy on ${a.node}`;
  if (Action === "move") {
    const verb = a.phase === "committed" ? "completed" : a.phase === "aborted" ? "aborted" : "started";
    return `${verb} the move from ${a.from} to ${a.to}`;
  }
  if (Action === "create") return Type === "node" ? "joined the cluster" : "created";
  return Action === "remove" ? "removed" : [...changes(a)].filter(Boolean).join("; ");
}

function isFailure({ Type, Action, Actor: { Attributes: a = {} } }: DockerEvent, killed: boolean): boolean {
  if (Type === "container") return Action === "die" ? a.exitCode !== "0" && !killed : /^oom$|unhealthy$/.test(Action);
  if (Type === "task" || (a.automatic && (a.message || a["problem.new"]))) return true;
  return a["state.new"] === "down" || a["reachability.new"] === "unreachable";
}

function rowOf(event: DockerEvent, killed: boolean): EventRow {
  const { Type, Actor, scope } = event;
  const a = Actor.Attributes ?? {};
  const text = describe(event).replace(/^./, (first) => first.toUpperCase());
  const [type, id = "", name] = Type === "task" ? ["service", a["service.id"], a.service] : [Type, Actor.ID, a.name];
  // The attributes of a container are its labels, which can have any name.
  const author = scope === "swarm" ? a : {};
  return {
    key: `${event.timeNano} ${Actor.ID} ${text}`,
    event,
    type,
    id,
    name: name || id,
    text,
    user: author.user ?? "",
    automatic: Boolean(author.automatic),
    failure: isFailure(event, killed),
    count: 1,
    since: event.time,
    removed: false,
  };
}

/** A rotation gives a secret or config a new ID. */
const objectOf = (row: EventRow) =>
  row.type === "secret" || row.type === "config" ? `${row.type} ${row.name}` : row.id;

const rowsMax = 5000;

/**
 * Collects the rows of one event stream. The failures of a service form one row until its specification changes. The
 * repeated events of a container form one row until it is stopped.
 */
export class EventRows {
  private rows = new Map<string, EventRow>();
  /** The rows that later events can extend, by object and by kind of event. */
  private series = new Map<string, Map<string, EventRow>>();
  /** The containers that received a signal. Their exit code does not indicate a failure. */
  private killed = new Set<string>();

  add(event: DockerEvent) {
    const { Type, Action, Actor } = event;
    if (Action === "kill") this.killed.add(Actor.ID);
    const row = rowOf(event, this.killed.has(Actor.ID));
    if (Action === "die" || Action === "destroy") this.killed.delete(Actor.ID);
    if (!row.text || this.rows.has(row.key)) return;
    row.removed = Action === "remove" || Action === "destroy";
    if (row.removed || row.user || Actor.Attributes?.rollback || (Action === "die" && !row.failure)) {
      this.series.delete(row.id);
    } else if (Type === "task" || Type === "container") {
      this.extend(row, Type === "task" ? "" : row.text);
    }
    this.rows.set(row.key, row);
    if (this.rows.size <= rowsMax) return;
    for (const oldest of this.rows.values()) {
      this.rows.delete(oldest.key);
      this.series.delete(oldest.id);
      break;
    }
  }

  private extend(row: EventRow, kind: string) {
    const series = this.series.get(row.id) ?? new Map<string, EventRow>();
    const earlier = series.get(kind);
    if (earlier) {
      this.rows.delete(earlier.key);
      row.count += earlier.count;
      row.since = earlier.since;
    }
    this.series.set(row.id, series.set(kind, row));
  }

  /** Returns the rows, newest first. */
  list(): EventRow[] {
    const removed = new Set<string>();
    return [...this.rows.values()].reverse().map((row) => {
      if (row.removed) removed.add(objectOf(row));
      return { ...row, removed: removed.has(objectOf(row)) };
    });
  }
}
