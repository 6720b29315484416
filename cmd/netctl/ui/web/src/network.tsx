// Who talks to whom, and the way of one packet.

import { useEffect, useMemo, useRef, useState } from "preact/hooks";
import { get } from "./api";
import { hostname, nodes, phase, serviceNamed, services, tasksOf } from "./cluster";
import { deniedEdges } from "./denials";
import { bytes, count, number } from "./format";
import type { Talk, Talks, Trace } from "./generated";
import { type Edge, Graph, outside } from "./graph";
import { useLoad } from "./hooks";
import { PolicyOverview, usePolicy } from "./policy";
import { link, parameter } from "./route";
import { Failure, Heading, Notes, ServiceLink, Table } from "./widgets";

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
  const { value: policy, error: policyError } = usePolicy();
  const denied = useMemo(() => deniedEdges(policy?.refused ?? []), [policy]);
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
      {to && (from || isURL(to)) && <Way key={`way ${from} ${to} ${parameter("protocol")}`} from={from} to={to} />}
      <Failure text={error ?? policyError} />
      <Graph edges={value?.edges ?? []} denied={denied} rules={policy?.rules ?? []} />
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
      {policy?.rules.length ? <PolicyOverview policy={policy} denied={denied} /> : null}
      <Notes notes={policy?.notes} />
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

const isAddress = (from: string) => /^[\d.]+$|:/.test(from);

/** Outside clients reach a service at a node. Only a node with a running task also has the host-mode ports. */
function target(from: string, to: string): string {
  if (from !== outside && !isAddress(from)) return to;
  return to.replace(/^[^:]+/, (name) => {
    const service = serviceNamed(name);
    const task = service && tasksOf(service.ID).find((t) => phase(t) === "running");
    return (service && (hostname(task?.NodeID) || nodes.value.find((n) => n.State === "ready")?.Hostname)) || name;
  });
}

/** Spells out the verdicts whose JSON values are not self-explanatory, as netctl trace does. */
const verdicts: Record<string, string> = { left: "left the cluster", "no name": "name not resolved" };

/** The nftables table of network policy, and the rule of a hop at which no entry of the label matches. */
const [policyTable, noEntry] = ["inet shoal_allow", "no entry"];

function verdictOf(path: NonNullable<Trace["Paths"]>[number]): string {
  if (path.Verdict === "refused" && path.Hops?.at(-1)?.Rule === noEntry) return "denied by policy";
  return verdicts[path.Verdict] ?? path.Verdict;
}

function Way({ from, to }: { from: string; to: string }) {
  const { value, error } = useLoad("", async () =>
    get<Trace>(
      "api/shoal/trace",
      isURL(to) ? { url: to } : { from: sender(from), to: target(from, to), protocol: parameter("protocol") },
    ),
  );
  // The link that opens a trace can be far below it.
  useEffect(() => scrollTo(0, 0), []);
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
              {verdictOf(way)}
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
                  {hop.Table === policyTable ? "network policy" : hop.Table}: {hop.Rule}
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
