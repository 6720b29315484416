// What has happened in the swarm, the newest first.

import { useEffect, useState } from "preact/hooks";
import { follow, lines } from "./api";
import { lost, visible } from "./cluster";
import type { DockerEvent } from "./docker";
import { image, matches } from "./format";
import { parameter } from "./route";
import { Failure, Heading, Search, ServiceLink, Table } from "./widgets";

interface Row {
  number: number;
  time: Date;
  kind: string;
  name: string;
  what: string;
}

const eventsKept = 5000;
const batchMs = 100;
const past: Record<string, string> = { create: "created", remove: "removed" };

/** Returns an event in words. Docker has pairs of attributes for what has changed: image.old and image.new. */
function describe({ Action, Actor: { Attributes: a = {} } }: DockerEvent): string {
  if (a.reason) return a.reason;
  const changes = Object.entries(a).flatMap(([key, value]) => {
    const [field = "", side] = key.split(".");
    const old = a[`${field}.old`];
    if (field === "updatestate" && side === "new") return [`update: ${value.replace("_", " ")}`];
    return side === "new" ? [`${field}: ${old ? `${image(old)} → ` : ""}${image(value)}`] : [];
  });
  return changes.join(", ") || (past[Action] ?? "");
}

export function Events() {
  const [state, setState] = useState<{ rows: Row[]; ended?: string }>({ rows: [] });
  const paused = !visible.value || lost.value !== "";
  useEffect(() => {
    if (paused) return;
    let rows: Row[] = [];
    let number = 0;
    let timer = 0;
    const show = (ended?: string) => {
      timer = 0;
      rows = rows.slice(-eventsKept);
      setState({ rows: rows.toReversed(), ended });
    };
    const add = lines((text) => {
      const e: DockerEvent = JSON.parse(text);
      const name = e.Actor.Attributes?.name ?? e.Actor.ID;
      rows.push({
        number: number++,
        time: new Date(e.time * 1000),
        kind: e.Type,
        name,
        what: describe(e) || "changed",
      });
      timer ||= setTimeout(show, batchMs);
    });
    const stop = follow("api/events", { since: 1, filters: JSON.stringify({ scope: ["swarm"] }) }, add, show);
    return () => {
      stop();
      clearTimeout(timer);
    };
  }, [paused]);
  return (
    <>
      <Heading title="Events">
        <Search what="Search events" />
      </Heading>
      <Failure text={state.ended} />
      <Table
        caption="Events"
        rows={state.rows.filter((r) => matches(parameter("q"), r.kind, r.name, r.what))}
        id={(r) => String(r.number)}
        none="No events."
        columns={{
          Time: (r) => <time dateTime={r.time.toISOString()}>{r.time.toLocaleString()}</time>,
          Type: (r) => r.kind,
          Name: (r) => (r.kind === "service" ? <ServiceLink name={r.name} /> : r.name),
          Event: (r) => r.what,
        }}
      />
    </>
  );
}
