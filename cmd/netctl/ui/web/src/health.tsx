// The first screen: is all well?

import { restart, rollBack } from "./actions";
import { cluster, hostname, lost, nodes, services, singleHost } from "./cluster";
import { Act } from "./confirm";
import { containerLink, containerPath } from "./containeractions";
import { count } from "./format";
import { useUsage } from "./hooks";
import { LastLines, Tail } from "./logs";
import { activate, drainNow, removeNode } from "./nodeactions";
import { groupProblems, type ProblemGroup } from "./problemgroups";
import { link } from "./route";
import type { Problem } from "./types";
import { keepNewCopy, switchToOlderCopy } from "./volumecopies";
import { Age, Heading, NodeLink, ServiceLink } from "./widgets";

/** Only the first problems show output, since each asks a node for it. */
const withOutput = 10;
const problemsShown = 200;

/** The kinds of problem, those first that may cause the others. */
const kinds: Problem["Kind"][] = [
  "managers",
  "node-down",
  "node",
  "floating-address",
  "addresses",
  "update-paused",
  "crashing",
  "container",
  "unreachable",
  "certificate",
  "volume",
  "unplaced",
  "drain",
  "scaling",
  "waiting",
  "policy",
];

/** Returns the problems, the errors first. */
export function problems(about: (p: Problem) => boolean = () => true): Problem[] {
  const rank = (p: Problem) => kinds.indexOf(p.Kind);
  return [...cluster.value.problems.values()]
    .filter(about)
    .sort((a, b) => a.Severity.localeCompare(b.Severity) || rank(a) - rank(b) || a.ID.localeCompare(b.ID));
}

/** Counts the cards of errors. */
export function errorCount(): number {
  const errors = problems((p) => p.Severity === "error");
  return groupProblems(errors, hostname).length;
}

/** Returns the nodes that have lately put their network right. The managers do not know of that: it has passed. */
function useRepairs(): Problem[] {
  return (useUsage(30_000).value?.Nodes ?? [])
    .filter((n) => n.Repairs)
    .map((n) => ({
      ID: `repairs ${n.NodeID}`,
      Severity: "notice",
      Kind: "node",
      NodeID: n.NodeID,
      Title: `Node ${hostname(n.NodeID)} repaired its network configuration`,
      Reason: `The node reverted ${count(n.Repairs ?? 0, "change")} made by another process in the last ten minutes.`,
      Advice: `To list the repairs, run netctl drift --healed --node ${hostname(n.NodeID)}.`,
    }));
}

export function Health() {
  const all = [...problems(), ...useRepairs()];
  const errors = errorCount();
  const running = services.value.reduce((sum, s) => sum + (s.Running ?? 0), 0);
  const [tone, title] = lost.value
    ? ["warn", "Status unknown"]
    : errors > 0
      ? ["bad", `${count(errors, "problem")} ${errors === 1 ? "needs" : "need"} attention`]
      : ["good", all.length > 0 ? "No action needed" : "No problems found"];
  return (
    <>
      <section class={`verdict ${tone} ${all.length === 0 ? "alone" : ""}`} aria-live="polite">
        <Heading title={title} />
        <p aria-live="off" hidden={singleHost.value !== undefined}>
          <a href={link(["services"])}>{count(services.value.length, "service")}</a> with {count(running, "task")} on{" "}
          <a href={link(["cluster"])}>{count(nodes.value.length, "node")}</a>
        </p>
      </section>
      <Problems list={all} />
    </>
  );
}

export function Problems({ list }: { list: Problem[] }) {
  const groups = groupProblems(list, hostname);
  return (
    <>
      {groups.slice(0, problemsShown).map((group, i) => (
        <Card key={group.ID} problem={group} output={i < withOutput} />
      ))}
      {groups.length > problemsShown && <p>Run netctl status to see {groups.length - problemsShown} more.</p>}
    </>
  );
}

function Card({ problem: p, output }: { problem: ProblemGroup; output: boolean }) {
  const service = cluster.value.services.get(p.ServiceID ?? "");
  const container = p.ContainerID ? { NodeID: p.NodeID, ID: p.ContainerID } : undefined;
  return (
    <article class={`problem ${p.Severity}`}>
      <header>
        <h2>{p.Title}</h2>
        {p.Since && (
          <span class="quiet">
            for at least <Age of={p.Since} />
          </span>
        )}
      </header>
      {p.Reason && <p class="reason">{p.Reason}</p>}
      {output && p.TaskID && <LastLines taskID={p.TaskID} />}
      {output && container && <Tail key={p.Reason} from={containerPath(container, "logs")} />}
      {p.Advice && <p class="advice">{p.Advice}</p>}
      <footer>
        {p.members.map((member) => (
          <Remedy key={member.ID} problem={member} />
        ))}
        {service && <ServiceLink name={service.Name} />}
        {service && p.TaskID && <a href={link(["services", service.Name, "logs"])}>View logs</a>}
        {p.Kind === "unplaced" && <a href={link(["cluster"])}>View nodes</a>}
        {container && <a href={containerLink(container)}>View container</a>}
        {p.members.map((member) => (
          <NodeLink key={member.ID} id={member.NodeID} />
        ))}
      </footer>
    </article>
  );
}

function Remedy({ problem: p }: { problem: Problem }) {
  const service = cluster.value.services.get(p.ServiceID ?? "");
  const node = cluster.value.nodes.get(p.NodeID ?? "");
  switch (p.Remedy) {
    case "rollback":
      return service ? <Act main label="Roll back" action={() => rollBack(service)} /> : null;
    case "restart":
      return service ? <Act main label="Restart" action={() => restart(service)} /> : null;
    case "activate":
      return node ? <Act main admin label={`Activate ${node.Hostname}`} action={() => activate(node)} /> : null;
    case "drain-now":
      return node ? <Act admin label={`Stop the tasks on ${node.Hostname} now`} action={() => drainNow(node)} /> : null;
    case "remove-node":
      return node ? <Act admin label={`Remove ${node.Hostname}`} action={() => removeNode(node)} /> : null;
    case "switch-volume":
      return node ? (
        <>
          <Act
            main
            admin
            label="Switch to the older copy"
            of={`of ${p.Volume}`}
            action={() => switchToOlderCopy(p, node)}
          />
          <Act admin label="Keep the new copy" of={`of ${p.Volume}`} action={() => keepNewCopy(p, node)} />
        </>
      ) : null;
  }
  return null;
}
