// The cluster as a picture, and one node.

import { AddressTable } from "./addresses";
import { alive, cluster, nodes, type Phase, phase, services, sorted, taskName, tasksOn } from "./cluster";
import { Act } from "./confirm";
import { bytes, colour, count, matches, number } from "./format";
import type { NodeRow, TaskRow } from "./generated";
import { Problems, problems } from "./health";
import { now, useUsage } from "./hooks";
import { addNode } from "./join";
import { activate, changeRole, drain, drainNow, removeNode } from "./nodeactions";
import { EditLabels, NodeLabels } from "./nodelabels";
import { NotificationTargets } from "./notifications";
import { link, parameter } from "./route";
import { TunnelTable } from "./tunnels";
import { Failure, Heading, Meter, Notes, Search, ServiceLink, Table, taskColumns } from "./widgets";

/** Up to this many tasks on the fullest node, tasks have their names; above, they are dots. */
const namedUpTo = 12;
const legendUpTo = 40;
/** How long the picture shows a task that has failed. */
const failureShownMs = 60_000;

function shownOn(nodeID: string): TaskRow[] {
  const recent = (t: TaskRow) => phase(t) === "failed" && now.value - Date.parse(t.Since) < failureShownMs;
  const failures = tasksOn(nodeID)
    .filter(recent)
    .sort((a, b) => Date.parse(a.Since) - Date.parse(b.Since));
  const lastOfEachSlot = new Map(failures.map((t) => [t.Name, t])).values();
  return sorted([...tasksOn(nodeID).filter(alive), ...lastOfEachSlot], (t) => `${t.Name} ${t.ID}`);
}

const phases: Phase[] = ["running", "starting", "standby", "stopping", "failed", "lost"];

export function ClusterPicture() {
  const usage = useUsage(5000);
  const used = new Map(usage.value?.Nodes?.map((u) => [u.NodeID, u]));
  const search = parameter("q");
  const all = nodes.value.map((node) => ({ node, tasks: shownOn(node.ID) }));
  const dense = all.some(({ tasks }) => tasks.length > namedUpTo);
  const unplaced = shownOn("");
  const found = all.filter(({ node, tasks }) =>
    [{ Name: "" }, ...tasks].some((t) => matches(search, node.Hostname, t.Name)),
  );
  return (
    <>
      <Heading title="Cluster">
        <div class="buttons">
          <Search what="Search nodes and services" />
          <Act admin label="Add a node" action={addNode} />
        </div>
      </Heading>
      <div class={dense ? "nodes dense" : "nodes"}>
        {unplaced.length > 0 && (
          <section class="node nowhere">
            <h2>
              <a href={link([])}>Unscheduled tasks</a>
            </h2>
            <Tasks tasks={unplaced} search={search} host="" />
          </section>
        )}
        {found.map(({ node, tasks }) => (
          <section key={node.ID} class={`node ${node.State} ${node.Availability}`} aria-label={node.Hostname}>
            <header>
              <h2>
                <a href={link(["cluster", node.ID])}>{node.Hostname}</a>
              </h2>
              <Badges node={node} />
            </header>
            {usage.value?.Nodes && (
              <div class="meters">
                <Meter label="CPU" percent={used.has(node.ID) ? (used.get(node.ID)?.CPUPercent ?? 0) : undefined} />
                <Meter label="Memory" percent={used.get(node.ID)?.MemoryPercent} />
              </div>
            )}
            <Tasks tasks={tasks} search={search} host={node.Hostname} />
          </section>
        ))}
      </div>
      {found.length === 0 && <p class="quiet">No matching nodes or tasks.</p>}
      <div class="legend">
        {phases.map((p) => (
          <span key={p}>
            <i class={`task ${p}`} /> {p}
          </span>
        ))}
      </div>
      <div class="legend">
        {dense && services.value.slice(0, legendUpTo).map((s) => <ServiceLink key={s.ID} name={s.Name} />)}
      </div>
      <Failure text={usage.error} />
      <AddressTable />
      <TunnelTable />
      <NotificationTargets />
    </>
  );
}

function Badges({ node }: { node: NodeRow }) {
  return (
    <span class="badges">
      {node.State !== "ready" && <span class="badge bad">{node.State}</span>}
      {node.Availability !== "active" && <span class="badge warn">{node.Availability}</span>}
      {node.Busy && <span class="badge warn">busy</span>}
      {node.Tunneled && <span class="badge">tunnel</span>}
      {node.Role === "manager" && <span class="badge">{node.Leader ? "leader" : "manager"}</span>}
    </span>
  );
}

/** The key Tab passes over these links, of which there may be a thousand: the node's own screen has a table. */
function Tasks({ tasks, search, host }: { tasks: TaskRow[]; search: string; host: string }) {
  const running = tasks.filter((t) => phase(t) === "running").length;
  return (
    <nav class="tasks" aria-label={`${count(tasks.length, "task")}, ${running} running`}>
      {tasks.map((t) => {
        const service = cluster.value.services.get(t.ServiceID)?.Name ?? "";
        return (
          <a
            key={t.ID}
            class={`task ${phase(t)} ${matches(search, host, t.Name) ? "" : "faded"}`}
            style={colour(service)}
            href={link(["services", service])}
            tabIndex={-1}
            title={`${taskName(t)}: ${phase(t)}${t.Err ? `\n${t.Err}` : ""}`}
          >
            <span>{t.Name.endsWith(t.NodeID ?? " ") ? service : t.Name}</span>
          </a>
        );
      })}
    </nav>
  );
}

export function NodeScreen({ name }: { name: string }) {
  const usage = useUsage(5000);
  const node = cluster.value.nodes.get(name) ?? nodes.value.find((n) => n.Hostname === name);
  if (!node) return <Heading title="Node not found" />;
  const id = node.ID;
  const used = usage.value?.Nodes?.find((u) => u.NodeID === id);
  const samples = new Map(usage.value?.Tasks?.map((u) => [u.TaskID, u]));
  const tasks = shownOn(id);
  const { Node: _, ...columns } = taskColumns;
  return (
    <>
      <Heading title={node.Hostname}>
        <Badges node={node} />
        <div class="buttons">
          <EditLabels row={node} />
          {!node.Tunneled && (
            <Act admin label={node.Role === "manager" ? "Demote" : "Promote"} action={() => changeRole(node)} />
          )}
          {node.Availability !== "drain" && <Act admin label="Drain" action={() => drain(node)} />}
          {node.Availability === "drain" && tasks.some((t) => phase(t) === "running") && (
            <Act admin label="Stop tasks now" action={() => drainNow(node)} />
          )}
          {node.Availability !== "active" && <Act admin label="Activate" action={() => activate(node)} />}
          {node.State === "down" && <Act admin label="Remove" action={() => removeNode(node)} />}
        </div>
      </Heading>
      <p class="quiet">
        {node.Addr} · {count((node.NanoCPUs ?? 0) / 1e9, "CPU")} · {bytes(node.MemoryBytes)}
      </p>
      <Problems list={problems((p) => p.NodeID === id)} />
      {used && (
        <div class="meters wide">
          <Meter label="CPU" percent={used.CPUPercent ?? 0} />
          <Meter label="Memory" percent={used.MemoryPercent} />
          <Meter label="Disk" percent={used.DiskPercent} />
        </div>
      )}
      <NodeLabels key={id} row={node} />
      <Search what="Search tasks" />
      <Table
        caption="Tasks"
        rows={tasks.filter((t) => matches(parameter("q"), t.Name, t.Image, t.State))}
        id={(t) => t.ID}
        none="No service tasks found on this node."
        columns={{
          ...columns,
          CPU: (t) => samples.has(t.ID) && `${number((samples.get(t.ID)?.NanoCPUs ?? 0) / 1e7)}%`,
          Memory: (t) => samples.has(t.ID) && bytes(samples.get(t.ID)?.MemoryBytes),
        }}
      />
      <Notes notes={usage.value?.Notes} />
      <TunnelTable nodeID={id} />
    </>
  );
}
