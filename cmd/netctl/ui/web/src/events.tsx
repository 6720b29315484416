// The Events screen: changes in the cluster, task failures, and the connected host's standalone containers.

import { useEffect, useState } from "preact/hooks";
import { follow, lines } from "./api";
import { cluster, lost, visible } from "./cluster";
import { type EventRow, EventRows } from "./eventrows";
import { matches } from "./format";
import { link, parameter } from "./route";
import { Failure, Heading, Search, ServiceLink, Table } from "./widgets";

const batchMs = 100;
const retryMs = 2000;

const filters = JSON.stringify({
  type: ["service", "node", "network", "secret", "config", "task", "container", "volume"],
  event: [
    "create",
    "update",
    "remove",
    "fail",
    "reject",
    "start",
    "kill",
    "die",
    "oom",
    "health_status",
    "destroy",
    "move",
    "release",
  ],
});

/** Follows the events. Each connection starts with the manager's whole history, which replaces the earlier rows. */
function useEvents(): { rows: EventRow[]; error: string } {
  const [rows, setRows] = useState<EventRow[]>([]);
  const [error, setError] = useState("");
  const [attempt, setAttempt] = useState(0);
  const paused = !visible.value || lost.value !== "";
  useEffect(() => {
    setError("");
    if (paused) return;
    const received = new EventRows();
    let timer = 0;
    let retry = 0;
    const show = () => {
      timer = 0;
      setRows(received.list());
    };
    const add = lines((text) => {
      received.add(JSON.parse(text));
      timer ||= setTimeout(show, batchMs);
    });
    const stop = follow("api/events", { since: 1, filters }, add, (why) => {
      setError(why);
      retry = setTimeout(() => setAttempt(attempt + 1), retryMs);
    });
    return () => {
      stop();
      clearTimeout(timer);
      clearTimeout(retry);
    };
  }, [paused, attempt]);
  return { rows, error };
}

/** The screens that list the other types of object. */
const lists: Record<string, string[]> = {
  secret: ["secrets"],
  config: ["secrets", "configs"],
  network: ["resources", "networks"],
  volume: ["resources"],
  container: ["containers"],
};

function ObjectName({ row: { type, id, name, removed } }: { row: EventRow }) {
  if (type === "service") return cluster.value.services.has(id) ? <ServiceLink name={name} /> : name;
  if (type === "node") return cluster.value.nodes.has(id) ? <a href={link(["cluster", id])}>{name}</a> : name;
  return removed ? name : <a href={link(lists[type] ?? [], { q: name })}>{name}</a>;
}

const time = (seconds: number) => new Date(seconds * 1000);

function Description({ row }: { row: EventRow }) {
  return (
    <span>
      <span class={row.failure ? "failure" : undefined}>{row.text}</span>{" "}
      {row.count > 1 && (
        <span class={row.failure ? "badge bad" : "badge"} title={`Since ${time(row.since).toLocaleString()}`}>
          {row.count} times
        </span>
      )}
    </span>
  );
}

const searched = (r: EventRow) => [r.type, r.name, r.text, r.automatic ? "Shoal" : r.user, r.failure ? "failure" : ""];

export function Events() {
  const { rows, error } = useEvents();
  return (
    <>
      <Heading title="Events">
        <Search what="Search events" />
      </Heading>
      <Failure text={error} />
      <Table
        caption="Events"
        rows={rows.filter((r) => matches(parameter("q"), ...searched(r)))}
        id={(r) => r.key}
        none={rows.length > 0 ? "No events match the search." : "No events."}
        columns={{
          Time: ({ event }) => (
            <time dateTime={time(event.time).toISOString()}>{time(event.time).toLocaleString()}</time>
          ),
          Type: (r) => (r.failure ? <span class="badge bad">{r.type}</span> : r.type),
          Name: (r) => <ObjectName row={r} />,
          Event: (r) => <Description row={r} />,
          User: (r) => (r.automatic ? <span class="badge">Shoal</span> : r.user),
        }}
      />
    </>
  );
}
