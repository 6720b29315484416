// The standalone containers of all nodes, and one container.

import { computed } from "@preact/signals";
import { get, path } from "./api";
import { hostname, session, singleHost, sorted } from "./cluster";
import { Act } from "./confirm";
import {
  type ContainerRef,
  containerLink,
  containerPath,
  isActive,
  loadContainer,
  removeContainer,
  restartContainer,
  startContainer,
  stopContainer,
} from "./containeractions";
import { count, image, listed, matches } from "./format";
import type { Container, ContainerList, ContainerRow } from "./generated";
import { Problems, problems } from "./health";
import { reloads, useLoad } from "./hooks";
import { ContainerLogs } from "./logs";
import { link, parameter, route } from "./route";
import { Failure, Heading, NodeLink, Notes, Search, Table, Tabs } from "./widgets";

/** The list queries every node, so it is loaded less often than a single container. */
const listEveryMs = 10_000;
const containerEveryMs = 5000;
const projectsShown = 100;

/** A key for useLoad that changes after an action of the user, and when the host becomes a manager or stops being one. */
const revision = computed(() => `${reloads.value} ${!singleHost.value}`);

const failing = computed(() => new Set(problems((p) => p.Severity === "error").map((p) => p.ContainerID)));

function State({ container: c }: { container: ContainerRow }) {
  const tone = failing.value.has(c.ID) ? "bad" : c.State === "running" ? "good" : isActive(c) ? "warn" : "";
  return <span class={`badge ${tone}`}>{c.State}</span>;
}

const healthTones: Record<string, string> = { starting: "warn", healthy: "good", unhealthy: "bad" };

const health = (c: ContainerRow) => c.Health && <span class={`badge ${healthTones[c.Health]}`}>{c.Health}</span>;

const ports = (c: ContainerRow) => listed(c.Ports ?? []);

const columns = {
  Container: (c: ContainerRow) => <a href={containerLink(c)}>{c.Name}</a>,
  Node: (c: ContainerRow) => (hostname(c.NodeID) ? <NodeLink id={c.NodeID} /> : c.Hostname),
  State: (c: ContainerRow) => (
    <span>
      <State container={c} /> {health(c)}
    </span>
  ),
  Status: (c: ContainerRow) => c.Status,
  Image: (c: ContainerRow) => image(c.Image),
  Ports: ports,
};

function Project({ name, rows, alone }: { name: string; rows: ContainerRow[]; alone: boolean }) {
  const title = name ? `Project ${name}` : alone ? "Standalone containers" : "Other containers";
  return (
    <section class="project">
      <h2>
        {title}{" "}
        <span class="quiet">
          {rows.filter((c) => c.State === "running").length} of {rows.length} running
        </span>
      </h2>
      <Table caption={title} rows={rows} id={(c) => `${c.NodeID} ${c.ID}`} none="" columns={columns} />
    </section>
  );
}

export function Containers() {
  const load = () => get<ContainerList>(path("ui", "containers"));
  const { value, error } = useLoad(revision.value, load, listEveryMs);
  const found = (value?.Rows ?? []).filter((c) =>
    matches(parameter("q"), c.Name, c.Project, c.Hostname, c.State, c.Health, image(c.Image), ...(c.Ports ?? [])),
  );
  const byProject = Map.groupBy(
    sorted(found, (c) => `${c.Name} ${c.Hostname}`),
    (c) => c.Project ?? "",
  );
  const named = sorted(byProject.keys(), (name) => name).filter(Boolean);
  return (
    <>
      <Heading title="Containers">
        <Search what="Search containers" />
      </Heading>
      <Failure text={error} />
      <Notes notes={value?.Notes} />
      {[...named.slice(0, projectsShown), ""].map((name) => {
        const rows = byProject.get(name);
        return rows && <Project key={name} name={name} rows={rows} alone={named.length === 0} />;
      })}
      {named.length > projectsShown && <p>Search to see {count(named.length - projectsShown, "more project")}.</p>}
      {!value && !error && <p class="quiet">Loading…</p>}
      {value && found.length === 0 && (
        <p class="quiet">
          {value.Rows?.length
            ? "No matching containers."
            : "No standalone containers found. Containers from docker run and docker compose appear here."}
        </p>
      )}
    </>
  );
}

export function ContainerScreen(ref: Required<ContainerRef>) {
  const { value: c, error } = useLoad(
    revision.value,
    // null means that the container has been removed. After other errors, the last data stays on the screen.
    () => loadContainer(ref).catch((e: Error) => (e.cause === 404 ? null : Promise.reject(e))),
    containerEveryMs,
  );
  if (c === null) return <Heading title="Container not found" />;
  if (!c) {
    return (
      <>
        <Heading title={`Container ${ref.ID.slice(0, 12)}`} />
        <Failure text={error} />
      </>
    );
  }
  const mayOpenShell = session.value?.Write;
  const tab = route.value.parts[3] === "shell" && mayOpenShell ? "shell" : "";
  return (
    <>
      <Heading title={c.Name}>
        <State container={c} />
        {health(c)}
        <div class="buttons">
          {!isActive(c) && <Act admin label="Start" action={() => startContainer(c)} />}
          {isActive(c) && <Act admin label="Stop" action={() => stopContainer(c)} />}
          {isActive(c) && <Act admin label="Restart" action={() => restartContainer(c)} />}
          <Act admin label="Remove" action={() => removeContainer(c)} />
        </div>
      </Heading>
      <Facts container={c} />
      <Failure text={error} />
      <Problems list={problems((p) => p.ContainerID === c.ID)} />
      <Tabs
        label="Container"
        base={["containers", c.NodeID, c.ID]}
        current={tab}
        tabs={{ "": "Logs", shell: mayOpenShell && c.State === "running" ? "Shell" : undefined }}
      />
      {/* A log stream ends when the container exits, so each start needs a new stream. */}
      {tab ? <ShellTab container={c} /> : <ContainerLogs key={c.StartedAt} from={containerPath(c, "logs")} />}
    </>
  );
}

function Facts({ container: c }: { container: Container }) {
  return (
    <p class="quiet facts">
      <span>{image(c.Image)}</span>
      {hostname(c.NodeID) && <NodeLink id={c.NodeID} />}
      {c.Project && <a href={link(["containers"], { q: c.Project })}>project {c.Project}</a>}
      <span>{c.Status}</span>
      <span>restart policy: {c.RestartPolicy || "no"}</span>
      {c.Restarts > 0 && <span>{count(c.Restarts, "restart")}</span>}
      {c.Ports && <span>{ports(c)}</span>}
    </p>
  );
}

function ShellTab({ container: c }: { container: Container }) {
  const { value, error } = useLoad("", () => import("./shell"));
  return value ? <value.Shell node={c.NodeID} container={c.ID} name={c.Name} /> : <Failure text={error} />;
}
