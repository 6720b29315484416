// The picture of who talks to whom.

import dagre from "@dagrejs/dagre";
import { useMemo } from "preact/hooks";
import { colour, number } from "./format";
import { type Edge, outside } from "./network";
import { link } from "./route";

/** More lines than this tell nothing. The table below the picture has all. */
const edgesDrawn = 80;
const nameLength = 24;
const boxHeight = 34;

interface Place {
  x: number;
  y: number;
}

const label = (name: string) => (name.length > nameLength ? `${name.slice(0, nameLength)}…` : name || outside);
const boxWidth = (name: string) => 28 + 7.5 * label(name).length;

function layout(edges: Edge[]) {
  const g = new dagre.graphlib.Graph().setGraph({ rankdir: "LR", nodesep: 26, ranksep: 60, marginx: 8, marginy: 8 });
  const names = [...new Set(edges.flatMap((e) => [e.from, e.to]))];
  // The library keeps its nodes in plain objects, so it gets numbers and not the names of users.
  const key = (name: string) => String(names.indexOf(name));
  for (const name of names) g.setNode(key(name), { width: boxWidth(name), height: boxHeight });
  for (const e of edges) g.setEdge(key(e.from), key(e.to), { width: 90, height: 18, labelpos: "c" });
  dagre.layout(g);
  return {
    size: g.graph() as { width: number; height: number },
    boxes: names.map((name) => ({ name, ...(g.node(key(name)) as Place) })),
    lines: new Map(edges.map((e) => [e.id, g.edge(key(e.from), key(e.to)) as Place & { points: Place[] }])),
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

export function Graph({ edges }: { edges: Edge[] }) {
  const drawn = edges.slice(0, edgesDrawn);
  // Only another set of lines moves the boxes.
  const { size, boxes, lines } = useMemo(() => layout(drawn), [drawn.map((e) => e.id).join()]);
  return (
    <div class="graph">
      <svg
        style={{ width: `clamp(${0.7 * size.width}px, 100%, ${1.3 * size.width}px)` }}
        viewBox={`0 0 ${size.width} ${size.height}`}
      >
        <title>Traffic between services. The table below contains the same data.</title>
        <marker
          id="arrow"
          markerUnits="userSpaceOnUse"
          markerWidth="10"
          markerHeight="10"
          refX="9"
          refY="5"
          orient="auto"
        >
          <path d="M0 0L10 5L0 10z" />
        </marker>
        {drawn.map((e) => {
          const { x, y, points } = lines.get(e.id) as Place & { points: Place[] };
          const width = 1.5 + Math.log10(1 + e.bytes / 1000);
          return (
            <a key={e.id} href={e.href} class={e.failed > 0 ? "edge failing" : "edge"} tabIndex={-1}>
              <path class="reach" d={curve(points)} />
              <path d={curve(points)} stroke-width={width} marker-end="url(#arrow)" />
              <text x={x} y={y}>
                {e.failed > 0
                  ? `${number(e.failed)}/s failed`
                  : e.connections > 0
                    ? `${number(e.connections)}/s`
                    : `${e.open} open`}
              </text>
            </a>
          );
        })}
        {boxes.map(({ name, x, y }) => (
          <a
            key={name}
            href={link(name ? ["services", name] : ["network"])}
            class={name ? "box" : "box outside"}
            style={colour(name)}
            tabIndex={-1}
          >
            <rect x={x - boxWidth(name) / 2} y={y - boxHeight / 2} width={boxWidth(name)} height={boxHeight} rx={8} />
            <text x={x} y={y}>
              {label(name)}
            </text>
          </a>
        ))}
      </svg>
      {edges.length > edgesDrawn && <p class="quiet">The graph shows the first {edgesDrawn} rows of the table.</p>}
    </div>
  );
}
