// Who talks to whom, and the way of one packet.

import { useRef, useState } from "preact/hooks";
import { get } from "./api";
import { nodes, phase, serviceNamed, services, tasksOf } from "./cluster";
import { bytes, count, number } from "./format";
import { useLoad } from "./hooks";
import { link, parameter } from "./route";
import type { Talks, Trace } from "./types";
import { Failure, Heading, Notes, ServiceLink, Table } from "./widgets";

export const outside = "outside";

/** All that one service, or the outside, says to another. The rates are for a second. */
export interface Edge {
  id: string;
  /** "" for the outside. */
  from: string;
  to: string;
  via: Set<string>;
  open: number;
  failed: number;
  connections: number;
  bytes: number;
  /** The address of its trace. */
  href: string;
}

type Talk = NonNullable<Talks["Talks"]>[number];

/** Adds up the talks of each two services. Their rates come from the answer before, if there is one. */
function edges(now: Talks, before?: Talks): Edge[] {
  const key = (t: Talk) => JSON.stringify([t.From, t.To, t.Via]);
  const sum = (talks: Talk[] = [], of: (t: Talk) => number) => talks.reduce((n, t) => n + of(t), 0);
  const earlier = Map.groupBy(before?.Talks ?? [], key);
  const seconds = before ? (Date.parse(now.At) - Date.parse(before.At)) / 1000 : 0;
  const all = new Map<string, Edge>();
  for (const [k, talks] of Map.groupBy(now.Talks ?? [], key)) {
    const { From: from = "", To: to, Via, TraceFrom, TraceTo, TraceProtocol = "" } = talks[0] as Talk;
    const id = JSON.stringify([from, to]);
    const href = link(["network"], { from: TraceFrom, to: TraceTo, protocol: TraceProtocol });
    const e = all.get(id) ?? { id, from, to, href, via: new Set(), open: 0, failed: 0, connections: 0, bytes: 0 };
    const rate = (of: (t: Talk) => number) =>
      seconds > 0 ? Math.max(sum(talks, of) - sum(earlier.get(k), of), 0) / seconds : 0;
    e.via.add(Via);
    e.open += sum(talks, (t) => t.Open ?? 0);
    e.failed += rate((t) => t.Failed ?? 0);
    e.connections += rate((t) => t.Total.Connections ?? 0);
    e.bytes += rate((t) => (t.Total.BytesIn ?? 0) + (t.Total.BytesOut ?? 0));
    all.set(id, e);
  }
  return [...all.values()].sort((a, b) => a.id.localeCompare(b.id));
}

export function Network() {
  const graph = useLoad("", () => import("./graph"));
  const last = useRef<Talks | undefined>(undefined);
  const { value, error } = useLoad(
    "",
    async () => {
      const [before, now] = [last.current, await get<Talks>("api/shoal/talks", { cluster: 1 })];
      last.current = now;
      return { edges: edges(now, before), notes: now.Notes };
    },
    3000,
  );
  const [from, to] = [parameter("from"), parameter("to")];
  return (
    <>
      <Heading title="Network" />
      <Question key={`${from} ${to}`} from={from} to={to} />
      {to && (from || isURL(to)) && <Way key={`way ${from} ${to}`} from={from} to={to} />}
      <Failure text={error ?? graph.error} />
      {graph.value && value?.edges.length ? <graph.value.Graph edges={value.edges} /> : null}
      {value && (
        <Table
          caption="Traffic between services"
          rows={value.edges}
          id={(e) => e.id}
          none="No connections to services have been seen yet."
          columns={{
            From: (e) => (e.from ? <ServiceLink name={e.from} /> : outside),
            To: (e) => <ServiceLink name={e.to} />,
            Via: (e) => [...e.via].join(", "),
            Open: (e) => e.open,
            New: (e) => `${number(e.connections)}/s`,
            Failed: (e) => e.failed > 0 && <span class="badge bad">{number(e.failed)}/s</span>,
            Traffic: (e) => `${bytes(e.bytes)}/s`,
            Path: (e) => <a href={e.href}>Trace</a>,
          }}
        />
      )}
      <Notes notes={value?.notes} />
    </>
  );
}

/** A URL is traced from outside the cluster through the HTTP proxy, so it has no source. */
const isURL = (to: string) => to.includes("://");

function Question({ from, to }: { from: string; to: string }) {
  const [typed, setTyped] = useState(to);
  const ask = (e: Event) => {
    e.preventDefault();
    const data = new FormData(e.currentTarget as HTMLFormElement);
    location.hash = link(["network"], { from: String(data.get("from") ?? "").trim(), to: typed.trim() });
  };
  return (
    <form class="question" onSubmit={ask}>
      <label class="field">
        Source
        <input
          name="from"
          required
          disabled={isURL(typed)}
          list="services"
          defaultValue={from}
          placeholder={isURL(typed) ? outside : "web, web.3 or outside"}
        />
      </label>
      <label class="field">
        Destination
        <input
          name="to"
          required
          list="services"
          value={typed}
          onInput={(e) => setTyped(e.currentTarget.value)}
          placeholder="db:5432 or a URL"
        />
      </label>
      <button type="submit" class="main">
        Trace
      </button>
      <datalist id="services">
        {services.value.map((s) => (
          <option key={s.ID} value={s.Name} />
        ))}
      </datalist>
    </form>
  );
}

/** netctl trace begins at a task, so a service stands for one of its running tasks. */
function sender(from: string): string {
  const service = serviceNamed(from);
  const task = service && tasksOf(service.ID).find((t) => phase(t) === "running");
  if (service && !task) throw new Error(`${from} has no running task to trace from.`);
  return task?.ID ?? from;
}

/** Clients outside reach a service at any node. */
function target(from: string, to: string): string {
  const entry = nodes.value.find((n) => n.State === "ready");
  return to.replace(/^[^:]+/, (name) => (from === outside && entry && serviceNamed(name) ? entry.Hostname : name));
}

/** Spells out the verdicts whose JSON values are not self-explanatory, as netctl trace does. */
const verdicts: Record<string, string> = { left: "left the cluster", "no name": "name not resolved" };

function Way({ from, to }: { from: string; to: string }) {
  const { value, error } = useLoad("", async () =>
    get<Trace>(
      "api/shoal/trace",
      isURL(to) ? { url: to } : { from: sender(from), to: target(from, to), protocol: parameter("protocol") },
    ),
  );
  const failedFirst = (value?.Paths ?? []).toSorted(
    (a, b) => Number(a.Verdict === "delivered") - Number(b.Verdict === "delivered"),
  );
  return (
    <section class="trace" aria-live="polite">
      <Failure text={error} />
      {value?.Name && <p class="quiet">{value.Name}</p>}
      {value?.Checks && (
        <Table
          caption="Steps of the request"
          rows={value.Checks.map((check, index) => ({ ...check, index }))}
          id={(c) => String(c.index)}
          none=""
          columns={{
            Step: (c) => c.Step,
            Result: (c) => (c.Failed ? <span class="badge bad">failed</span> : <span class="badge good">ok</span>),
            Detail: (c) => c.Detail,
          }}
        />
      )}
      {failedFirst.map((way, i) => (
        <details key={`${i} ${way.At}`} open={i === 0}>
          <summary>
            <span class={`badge ${["delivered", "left"].includes(way.Verdict) ? "good" : "bad"}`}>
              {verdicts[way.Verdict] ?? way.Verdict}
            </span>{" "}
            {way.At && `at ${way.At}`}
            {way.At && way.Reason && ": "}
            {way.Reason} <span class="quiet">({count(way.Hops?.length ?? 0, "hop")})</span>
          </summary>
          <ol>
            {way.Hops?.map((hop, n) => (
              <li key={`${n} ${hop.Where}`}>
                <b>{hop.Where}</b> {hop.Result}
                <code>
                  {hop.Table}: {hop.Rule}
                </code>
              </li>
            ))}
          </ol>
        </details>
      ))}
      <Notes notes={value?.Notes} />
    </section>
  );
}
