// The output of tasks and standalone containers.

import type { ComponentChildren } from "preact";
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { follow, lines, path } from "./api";
import { cluster, hostname, lost, taskName, tasksOf, visible } from "./cluster";
import { colour } from "./format";
import type { ServiceRow } from "./generated";
import { link, parameter } from "./route";
import { Failure, Search } from "./widgets";

interface Line {
  number: number;
  time: string;
  taskID: string;
  nodeID: string;
  text: string;
}

const linesKept = 10_000;
const linesShown = 1000;
const lineLength = 4000;
/** How long new lines wait for each other before the page is drawn. */
const batchMs = 100;
const reconnectMs = 2000;
const headerBytes = 8;

/**
 * Returns a function that takes chunks of Docker's logs, and passes their content on. Unless the task has a terminal,
 * each piece has a header whose first byte is below 4; a line begins with the year.
 */
function frames(content: (data: Uint8Array) => void): (data: Uint8Array) => void {
  let framed: boolean | undefined;
  let header: number[] = [];
  let left = 0;
  return (data) => {
    framed ??= (data[0] ?? 0) < 4;
    if (!framed) return content(data);
    for (let at = 0; at < data.length;) {
      const piece = data.subarray(at, at + (left || headerBytes - header.length));
      at += piece.length;
      if (left > 0) {
        left -= piece.length;
        content(piece);
      } else if (header.push(...piece) === headerBytes) {
        left = new DataView(Uint8Array.from(header).buffer).getUint32(4);
        header = [];
      }
    }
  };
}

// biome-ignore lint/suspicious/noControlCharactersInRegex: these are the colours and cursor moves of terminals.
const escapes = /\x1b\[[0-?]*[ -/]*[@-~]|[\x00-\x08\x0b-\x1f]/g;

function parse(raw: string, number: number): Line {
  const [, time = "", details = "", text = raw] = /^(\d{4}-\S+) (\S*) (.*)$/s.exec(raw) ?? [];
  const id = (of: string) => new RegExp(`swarm\\.${of}\\.id=(\\w+)`).exec(details)?.[1] ?? "";
  const plain = text.replace(escapes, "");
  const cut = plain.length > lineLength ? `${plain.slice(0, lineLength)}…` : plain;
  return { number, time, taskID: id("task"), nodeID: id("node"), text: cut };
}

/**
 * Reads the last lines of each task at a path, and with following the new ones. If a followed stream fails or the
 * manager comes back, it reads the last lines again.
 */
function useLines(from: string, tail: number, following: boolean) {
  const [state, setState] = useState<{ lines: Line[]; ended?: string }>({ lines: [] });
  const paused = following && !visible.value;
  const [attempt, setAttempt] = useState(0);
  useEffect(() => {
    if (paused) return;
    let all: Line[] = [];
    let number = 0;
    let timer = 0;
    let retry = 0;
    const show = (ended?: string) => {
      clearTimeout(timer);
      timer = 0;
      all = all.slice(-linesKept);
      setState({ lines: [...all], ended });
    };
    const add = lines((raw) => {
      all.push(parse(raw, number++));
      timer ||= setTimeout(show, batchMs);
    });
    const query = { stdout: 1, stderr: 1, timestamps: 1, details: 1, tail, follow: Number(following) };
    const stop = follow(from, query, frames(add), (why) => {
      if (all.length > 0 || !why) show(why);
      else setState((shown) => ({ lines: attempt > 0 ? shown.lines : [], ended: why }));
      if (following && why) retry = setTimeout(setAttempt, reconnectMs, attempt + 1);
    });
    return () => {
      stop();
      clearTimeout(timer);
      clearTimeout(retry);
    };
  }, [from, paused, attempt, following && !lost.value]);
  return state;
}

export const LastLines = ({ taskID }: { taskID: string }) => <Tail from={path("api", "tasks", taskID, "logs")} />;

/** Shows the last lines of the logs at a path. */
export function Tail({ from }: { from: string }) {
  const { lines } = useLines(from, 8, false);
  return lines.length > 0 ? (
    <pre class="output">{lines.map((line) => line.text.replace(/(.{300}).+/s, "$1…")).join("\n")}</pre>
  ) : null;
}

export function Logs({ service }: { service: ServiceRow }) {
  const only = parameter("task");
  const from = only ? path("api", "tasks", only, "logs") : path("api", "services", service.ID, "logs");
  const tail = only ? linesShown : Math.ceil((2 * linesShown) / Math.max(tasksOf(service.ID).length, 2));
  const name = (id: string) => {
    const task = cluster.value.tasks.get(id);
    return task ? taskName(task) : id.slice(0, 12);
  };
  const source = (l: Line) => name(l.taskID) + (service.Mode.startsWith("global") ? "" : `@${hostname(l.nodeID)}`);
  return (
    <LogView from={from} tail={tail} source={source}>
      <Search what="Filter by text, task or node" />
      {only && (
        <span>
          Showing only {name(only)}. <a href={link(["services", service.Name, "logs"])}>Show all tasks</a>
        </span>
      )}
    </LogView>
  );
}

export function ContainerLogs({ from }: { from: string }) {
  return (
    <LogView from={from} tail={linesShown} source={() => ""}>
      <Search what="Filter by text" />
    </LogView>
  );
}

/** Follows the logs at a path. source labels each line, and the children are the controls above the lines. */
function LogView(props: { from: string; tail: number; source: (l: Line) => string; children: ComponentChildren }) {
  const { source } = props;
  const { lines, ended } = useLines(props.from, props.tail, true);
  const search = parameter("q").toLowerCase();
  const found = search ? lines.filter((l) => `${source(l)} ${l.text}`.toLowerCase().includes(search)) : lines;
  const box = useRef<HTMLDivElement>(null);
  const atEnd = useRef(true);
  useLayoutEffect(() => {
    if (atEnd.current) box.current?.scrollTo(0, box.current.scrollHeight);
  });
  const scrolled = ({ currentTarget: b }: { currentTarget: HTMLElement }) => {
    atEnd.current = b.scrollHeight - b.scrollTop - b.clientHeight < 8;
  };
  return (
    <>
      <div class="buttons">{props.children}</div>
      {/* biome-ignore lint/a11y/noNoninteractiveTabindex: the keyboard must be able to scroll it. */}
      <div class="logs" role="log" aria-live="off" aria-label="Logs" tabIndex={0} ref={box} onScroll={scrolled}>
        {found.slice(-linesShown).map((l) => (
          <div key={l.number}>
            <time dateTime={l.time}>{l.time && new Date(l.time).toTimeString().slice(0, 8)}</time>{" "}
            <b style={colour(l.taskID)}>{source(l)}</b> {l.text}
          </div>
        ))}
        {found.length === 0 && <span class="quiet">{search ? "No matching lines." : "No logs yet."}</span>}
      </div>
      <Failure text={ended} />
      {ended === "" && <p class="quiet">The log stream has ended.</p>}
    </>
  );
}
