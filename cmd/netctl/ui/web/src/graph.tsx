// The graph of the connections between services, with their network policies and denied connections.

import dagre from "@dagrejs/dagre";
import type { ComponentChildren } from "preact";
import { useMemo } from "preact/hooks";
import { serviceNamed } from "./cluster";
import { type Denied, externalHosts, otherClients } from "./denials";
import { colour, duration, number } from "./format";
import type { AllowRule } from "./generated";
import { now } from "./hooks";
import { policyLink, results, summary, traceLink } from "./policy";
import { link } from "./route";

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

/** A larger graph is unreadable. The tables below the graph contain all rows. */
const edgesDrawn = 80;
const deniedDrawn = 20;
const unconnectedDrawn = 10;
const nameLength = 24;
const lineHeight = 15;

interface Place {
  x: number;
  y: number;
}

type Route = Place & { points: Place[] };

interface Box {
  name: string;
  /** The summary of the service's policy, one line for each mode. */
  policy: string[];
}

const label = (name: string) => (name.length > nameLength ? `${name.slice(0, nameLength)}…` : name || outside);

const sizeOf = ({ name, policy }: Box) => ({
  width: 28 + Math.max(7.5 * label(name).length, ...policy.map((line) => 5.6 * line.length)),
  height: 34 + lineHeight * policy.length,
});

function layout(boxes: Box[], edges: Edge[], denied: Denied[]) {
  const g = new dagre.graphlib.Graph({ multigraph: true });
  g.setGraph({ rankdir: "LR", nodesep: 26, ranksep: 60, marginx: 8, marginy: 8 });
  // The library keeps its nodes in plain objects, so it gets numbers and not the names of users.
  const key = (name: string) => String(boxes.findIndex((b) => b.name === name));
  const ends = (e: Edge | Denied) => ({ v: key(e.from), w: key(e.to), name: e.id });
  for (const box of boxes) g.setNode(key(box.name), sizeOf(box));
  for (const e of edges) g.setEdge(ends(e), { width: 90, height: 18, labelpos: "c" });
  for (const d of denied) g.setEdge(ends(d), { width: 140, height: 18 + lineHeight, labelpos: "c" });
  dagre.layout(g);
  return {
    size: g.graph() as { width: number; height: number },
    places: new Map(boxes.map((b) => [b.name, g.node(key(b.name)) as Place])),
    routes: new Map([...edges, ...denied].map((e) => [e.id, g.edge(ends(e)) as Route])),
  };
}

/** Returns a smooth path through the middles between the points. */
function curve(points: Place[]): string {
  return points
    .map((p, i) => {
      const next = points[i + 1];
      if (i === 0 || !next) return `${i === 0 ? "M" : "L"}${p.x} ${p.y}`;
      return `Q${p.x} ${p.y} ${(p.x + next.x) / 2} ${(p.y + next.y) / 2}`;
    })
    .join("");
}

/** The ends of the edges. A cross stops a denied connection, and a connection in watch mode has a hollow arrow. */
const markers = { arrow: "M2 2L12 7L2 12z", enforce: "M2 2L12 12M12 2L2 12", watch: "M2 2L12 7L2 12z" };

function Line(props: {
  route: Route;
  href: string;
  kind: string;
  end: string;
  width: number;
  children: ComponentChildren;
}) {
  const { x, y, points } = props.route;
  return (
    <a href={props.href} class={`edge ${props.kind}`} tabIndex={-1}>
      <path class="reach" d={curve(points)} />
      <path d={curve(points)} stroke-width={props.width} marker-end={`url(#${props.end})`} />
      <text x={x} y={y}>
        {props.children}
      </text>
    </a>
  );
}

function TrafficLine({ edge: e, route }: { edge: Edge; route: Route }) {
  const width = 1.5 + Math.log10(1 + e.bytes / 1000);
  return (
    <Line route={route} href={e.href} kind={e.failed > 0 ? "failing" : ""} end="arrow" width={width}>
      {e.failed > 0
        ? `${number(e.failed)}/s failed`
        : e.connections > 0
          ? `${number(e.connections)}/s`
          : `${e.open} open`}
    </Line>
  );
}

const compact = new Intl.NumberFormat("en", { notation: "compact" });

function DeniedLine({ denied: { newest, count, all }, route }: { denied: Denied; route: Route }) {
  const href = traceLink(all) ?? policyLink(newest.Service);
  return (
    <Line route={route} href={href} kind={newest.Mode} end={newest.Mode} width={2}>
      <tspan dy={-lineHeight / 2}>{`${compact.format(count)} ${results[newest.Mode]}`}</tspan>{" "}
      <tspan class="small" x={route.x} dy={lineHeight}>
        {`${duration((now.value - Date.parse(newest.Last)) / 1000)} ago`}
      </tspan>
    </Line>
  );
}

function ServiceBox({ box, place: { x, y }, enforced }: { box: Box; place: Place; enforced: boolean }) {
  const { name, policy } = box;
  const { width, height } = sizeOf(box);
  const frame = (gap: number) => ({
    x: x - width / 2 + gap,
    y: y - height / 2 + gap,
    width: width - 2 * gap,
    height: height - 2 * gap,
    rx: 8 - gap / 2,
  });
  const top = y - (lineHeight * policy.length) / 2;
  const isService = !["", otherClients, externalHosts].includes(name);
  const href = serviceNamed(name) && (policy.length > 0 ? policyLink(name) : link(["services", name]));
  return (
    <a href={href} class={isService ? "box" : "box outside"} style={colour(name)} tabIndex={-1}>
      <rect {...frame(0)} />
      {policy.length > 0 && <rect class={enforced ? "fence" : "fence watch"} {...frame(3.5)} />}
      <text x={x} y={top}>
        {label(name)}
      </text>
      {policy.map((line, i) => (
        <text key={line} class="small" x={x} y={top + lineHeight * (i + 1)}>
          {line}
        </text>
      ))}
    </a>
  );
}

export function Graph({ edges, denied, rules }: { edges: Edge[]; denied: Denied[]; rules: AllowRule[] }) {
  const traffic = edges.slice(0, edgesDrawn);
  // The order by time changes with every attempt, and would move the boxes.
  const newest = denied.slice(0, deniedDrawn).sort((a, b) => a.id.localeCompare(b.id));
  const policies = Map.groupBy(
    rules.filter((r) => !r.Open),
    (r) => r.Service,
  );
  const connected = new Set([...traffic, ...newest].flatMap((e) => [e.from, e.to]));
  const unconnected = [...policies.keys()].filter((name) => !connected.has(name));
  const names = [...connected, ...unconnected.slice(0, unconnectedDrawn)];
  const boxes = names.map((name) => ({ name, policy: summary(policies.get(name) ?? []) }));
  // Only another set of boxes or lines changes the layout.
  const { size, places, routes } = useMemo(
    () => layout(boxes, traffic, newest),
    [JSON.stringify([boxes, [...traffic, ...newest].map((e) => e.id)])],
  );
  if (boxes.length === 0) return null;
  const partial = edges.length > edgesDrawn || denied.length > deniedDrawn || unconnected.length > unconnectedDrawn;
  return (
    <div class="graph">
      <svg
        style={{ width: `clamp(${0.7 * size.width}px, 100%, ${1.3 * size.width}px)` }}
        viewBox={`0 0 ${size.width} ${size.height}`}
      >
        <title>Connections between services. The tables below contain the same data.</title>
        {Object.entries(markers).map(([id, shape]) => (
          <marker
            key={id}
            id={id}
            markerUnits="userSpaceOnUse"
            markerWidth="14"
            markerHeight="14"
            refX="12"
            refY="7"
            orient="auto"
          >
            <path d={shape} />
          </marker>
        ))}
        {traffic.map((e) => (
          <TrafficLine key={e.id} edge={e} route={routes.get(e.id) as Route} />
        ))}
        {newest.map((d) => (
          <DeniedLine key={d.id} denied={d} route={routes.get(d.id) as Route} />
        ))}
        {boxes.map((box) => (
          <ServiceBox
            key={box.name}
            box={box}
            place={places.get(box.name) as Place}
            enforced={policies.get(box.name)?.some((r) => r.Mode === "enforce") ?? false}
          />
        ))}
      </svg>
      {partial && <p class="quiet">The graph shows only the first rows of the tables below.</p>}
    </div>
  );
}
