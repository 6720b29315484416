// The last hour of a service. It is loaded only when somebody opens one.

import { useEffect, useRef } from "preact/hooks";
import uPlot from "uplot";
import { get, path } from "./api";
import { bytes, number } from "./format";
import type { History, Point, ServiceRow } from "./generated";
import { useLoad } from "./hooks";
import { Failure, Notes } from "./widgets";

interface Kind {
  title: string;
  /** Returns null to leave a gap in the line. */
  value: (p: Point) => number | null;
  words: (n: number) => string;
  /** The caption during a gap. Only a chart that can have gaps sets it. */
  gap?: string;
}

// Memory is drawn in this unit, so that the axis has round numbers.
const mebibyte = 1 << 20;

const rate = (n: number) => `${number(n)}/s`;

/** The charts of a service with host names. They count the requests through the HTTP proxy. */
const requestKinds: Kind[] = [
  { title: "Requests", value: (p) => p.RequestsPerSecond ?? 0, words: rate },
  { title: "Client errors (4xx)", value: (p) => p.ClientErrorsPerSecond ?? 0, words: rate },
  { title: "Server errors (5xx)", value: (p) => p.ServerErrorsPerSecond ?? 0, words: rate },
  {
    title: "Mean latency",
    value: (p) => (p.RequestsPerSecond ? (1000 * (p.LatencyPerSecond ?? 0)) / p.RequestsPerSecond : null),
    words: (ms) => (ms < 1000 ? `${number(ms)} ms` : `${number(ms / 1000)} s`),
    gap: "no requests",
  },
];

const kinds: Kind[] = [
  { title: "New connections", value: (p) => p.AcceptedPerSecond ?? 0, words: rate },
  { title: "Open connections", value: (p) => p.Connections ?? 0, words: number },
  { title: "CPU", value: (p) => (p.NanoCPUs ?? 0) / 1e7, words: (n) => `${number(n)}%` },
  { title: "Memory", value: (p) => (p.MemoryBytes ?? 0) / mebibyte, words: (n) => bytes(n * mebibyte) },
];

/** One point draws no line, and has no rates yet. */
export function Plots({ service }: { service: ServiceRow }) {
  const { value, error } = useLoad(service.ID, () => get<History>(path("api", "shoal", "usage", service.ID)), 5000);
  return (
    <>
      {(service.Hosts ? [...requestKinds, ...kinds] : kinds).map((kind) => (
        <Plot key={kind.title} kind={kind} points={value?.Points?.[1] && value.Points} />
      ))}
      <Failure text={error} />
      <Notes notes={value?.Notes} />
    </>
  );
}

const height = 110;
/** The time axis covers at least this many seconds, so that two points are no dramatic slope. */
const leastSpan = 300;

function options(kind: Kind, width: number): uPlot.Options {
  // These colours have enough contrast on a light and on a dark page.
  const axis = {
    stroke: "#7d8894",
    grid: { stroke: "#7d889426", width: 1 },
    ticks: { show: false },
    font: "11px sans-serif",
  };
  // A value between two gaps draws no line, so it needs a dot.
  const points = { show: kind.gap !== undefined, size: 3, fill: "#2592b8" };
  const clock = (seconds: number) => new Date(seconds * 1000).toTimeString().slice(0, 5);
  return {
    width,
    height,
    legend: { show: false },
    cursor: { show: false },
    scales: {
      x: { range: (_, from, to) => [Math.min(from, to - leastSpan), to] },
      // On a smaller range, the rounded labels of the axis would all be the same.
      y: { range: (_, __, most) => [0, Math.max(most * 1.1 || 1, 0.1)] },
    },
    axes: [
      { ...axis, size: 24, space: 60, incrs: [60, 120, 300, 600, 1200, 1800], values: (_, all) => all.map(clock) },
      { ...axis, size: 64, space: 28, values: (_, all) => all.map(kind.words) },
    ],
    series: [{}, { stroke: "#2592b8", fill: "#2592b826", width: 1.5, points }],
  };
}

function Plot({ kind, points }: { kind: Kind; points?: Point[] }) {
  const box = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot | undefined>(undefined);
  useEffect(() => {
    const element = box.current as HTMLDivElement;
    const made = new uPlot(options(kind, element.clientWidth), [[], []], element);
    const resize = new ResizeObserver(() => made.setSize({ width: element.clientWidth, height }));
    resize.observe(element);
    plot.current = made;
    return () => {
      resize.disconnect();
      made.destroy();
    };
  }, []);
  const values = points?.map(kind.value) ?? [];
  useEffect(() => plot.current?.setData([points?.map((p) => Date.parse(p.At) / 1000) ?? [], values]), [points]);
  const last = values.at(-1);
  const peak = Math.max(0, ...values.map((n) => n ?? 0));
  return (
    <figure>
      <figcaption>
        {kind.title} <b>{last === undefined ? "no data yet" : last === null ? kind.gap : kind.words(last)}</b>
      </figcaption>
      <div ref={box} role="img" aria-label={`Peak of ${kind.words(peak)} in the last hour`} />
    </figure>
  );
}
