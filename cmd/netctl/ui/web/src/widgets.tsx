// What several screens have.

import type { ComponentChildren } from "preact";
import { useEffect, useState } from "preact/hooks";
import { cluster, hostname, phase, taskName } from "./cluster";
import { colour, count, duration, image } from "./format";
import type { ServiceRow, TaskRow } from "./generated";
import { now } from "./hooks";
import { link, parameter, setParameter } from "./route";

export function Heading({ title, children }: { title: string; children?: ComponentChildren }) {
  useEffect(() => {
    document.title = `${title} · Shoal`;
  }, [title]);
  return (
    <div class="heading">
      <h1>{title}</h1>
      {children}
    </div>
  );
}

/** A field whose text is the parameter q of the page's address. */
export function Search({ what }: { what: string }) {
  return (
    <input
      type="search"
      aria-label={what}
      placeholder={what}
      value={parameter("q")}
      onInput={(e) => setParameter("q", e.currentTarget.value)}
    />
  );
}

/** Links to the tabs of a screen. A tab without a label is left out. */
export function Tabs(props: {
  label: string;
  base: string[];
  current: string;
  tabs: Record<string, string | undefined>;
}) {
  return (
    <nav class="tabs" aria-label={props.label}>
      {Object.entries(props.tabs)
        .filter(([, label]) => label)
        .map(([to, label]) => (
          <a key={to} href={link([...props.base, to])} aria-current={to === props.current ? "page" : undefined}>
            {label}
          </a>
        ))}
    </nav>
  );
}

/** A section of names and their values. */
export function Definitions({ title, rows }: { title: string; rows: [string, ComponentChildren][] }) {
  return (
    <section class="settings">
      <h2>{title}</h2>
      {rows.length === 0 && <p class="quiet">None.</p>}
      <dl>
        {rows.map(([name, text], i) => (
          <div key={`${i} ${name}`}>
            <dt>{name}</dt>
            <dd>{text}</dd>
          </div>
        ))}
      </dl>
    </section>
  );
}

export function Age({ of }: { of: string }) {
  return (
    <time dateTime={of} title={new Date(of).toLocaleString()}>
      {duration((now.value - Date.parse(of)) / 1000)}
    </time>
  );
}

export function Failure({ text }: { text?: string }) {
  return text ? (
    <p class="failure" role="alert">
      {text}
    </p>
  ) : null;
}

export function Notes({ notes }: { notes?: string[] }) {
  return notes?.length ? (
    <ul class="notes">
      {notes.map((note) => (
        <li key={note}>{note}</li>
      ))}
    </ul>
  ) : null;
}

export function ServiceLink({ name, tab }: { name: string; tab?: string }) {
  return (
    <a class="service" style={colour(name)} href={link(tab ? ["services", name, tab] : ["services", name])}>
      {name}
    </a>
  );
}

export function NodeLink({ id }: { id?: string }) {
  return id ? <a href={link(["cluster", id])}>{hostname(id) || id.slice(0, 12)}</a> : null;
}

export function Replicas({ service: s }: { service: ServiceRow }) {
  const [running, desired] = [s.Running ?? 0, s.Desired ?? 0];
  if (s.Scale && desired === 0) return <span class="badge">scaled to zero</span>;
  if (s.Mode.endsWith("job")) return <span class="badge">{`${running} running, ${s.Completed ?? 0} complete`}</span>;
  const broken = () => [...cluster.value.problems.values()].some((p) => p.ServiceID === s.ID && p.Severity === "error");
  return (
    <span class={`badge ${running >= desired ? "good" : broken() ? "bad" : "warn"}`}>{`${running}/${desired}`}</span>
  );
}

export function Meter({ label, percent }: { label: string; percent?: number }) {
  return (
    <label class="meter">
      <span>{label}</span>
      <meter min={0} max={100} low={75} high={90} optimum={0} value={percent ?? 0} />
      <span>{percent === undefined ? "–" : `${Math.round(percent)}%`}</span>
    </label>
  );
}

const rowsAtOnce = 100;

/** A table that shows a hundred rows at first. On a phone its rows become cards. */
export function Table<T>(props: {
  caption: string;
  rows: T[];
  id: (row: T) => string;
  columns: Record<string, (row: T) => ComponentChildren>;
  none: string;
}) {
  const [shown, setShown] = useState(rowsAtOnce);
  const columns = Object.entries(props.columns);
  const more = props.rows.length - shown;
  if (props.rows.length === 0) return <p class="quiet">{props.none}</p>;
  return (
    <>
      <table aria-label={props.caption}>
        <thead>
          <tr>
            {columns.map(([name]) => (
              <th key={name} scope="col">
                {name}
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {props.rows.slice(0, shown).map((row) => (
            <tr key={props.id(row)}>
              {columns.map(([name, cell]) => (
                <td key={name} data-column={name}>
                  {cell(row)}
                </td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
      {more > 0 && (
        <button type="button" onClick={() => setShown(2 * shown)}>
          Show more ({count(more, "row")})
        </button>
      )}
    </>
  );
}

const tones = { running: "good", failed: "bad", lost: "bad", starting: "warn", stopping: "", standby: "", ended: "" };

/** The columns that every list of tasks has. */
export const taskColumns = {
  Task: (t: TaskRow) => {
    const service = cluster.value.services.get(t.ServiceID)?.Name;
    return service ? <a href={link(["services", service, "logs"], { task: t.ID })}>{taskName(t)}</a> : t.Name;
  },
  State: (t: TaskRow) => {
    const p = phase(t);
    return <span class={`badge ${tones[p]}`}>{["stopping", "standby", "lost"].includes(p) ? p : t.State}</span>;
  },
  Since: (t: TaskRow) => <Age of={t.Since} />,
  Node: (t: TaskRow) => <NodeLink id={t.NodeID} />,
  Image: (t: TaskRow) => image(t.Image),
  Message: (t: TaskRow) => t.Err,
};
