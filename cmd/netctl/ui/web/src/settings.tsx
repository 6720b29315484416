// The Settings tab of a service.

import type { ComponentChildren } from "preact";
import { get, path } from "./api";
import type { ContainerSpec, Service, UpdateConfig } from "./docker";
import { bytes, count, number } from "./format";
import type { ServiceRow } from "./generated";
import { useLoad } from "./hooks";
import { link } from "./route";
import { looksSecret } from "./sensitive";
import { interval, quoted, splitVariable } from "./spectext";
import { Definitions, Failure } from "./widgets";

type Row = [string, ComponentChildren];

/** Returns the rows that have a value. */
const present = (rows: Record<string, ComponentChildren>): Row[] => Object.entries(rows).filter(([, value]) => value);

function folded(value: string, context = value): ComponentChildren {
  if (!value || !looksSecret(context)) return value;
  return (
    <details>
      <summary>Show</summary>
      {value}
    </details>
  );
}

const pair = ([name, value]: [string, string]): Row => [name, folded(value, `${name}=${value}`)];

function command(c: ContainerSpec): Row[] {
  // An option at the end of the entrypoint can have its value in the arguments.
  const whole = [c.Command, c.Args].flat().join(" ");
  return Object.entries({
    Entrypoint: folded(quoted(c.Command), whole),
    Arguments: folded(quoted(c.Args), whole),
    User: c.User,
    "Working directory": c.Dir,
  }).map(([name, value]) => [name, value || <span class="quiet">image default</span>]);
}

function healthCheck({ Healthcheck: h = {} }: ContainerSpec): Row[] {
  const [kind, ...words] = h.Test ?? [];
  if (kind === "NONE") return [["Test", "disabled"]];
  const test = folded(kind === "CMD-SHELL" ? words.join(" ") : quoted(words));
  const rows: Row[] = [
    [kind === "CMD-SHELL" ? "Shell command" : "Test", test || <span class="quiet">image default, if any</span>],
  ];
  if (!Object.values(h).some(Boolean)) return rows;
  const fallback = (text: string) => <span class="quiet">image default, or {text}</span>;
  const time = (ns: number | undefined, usual: string) => (ns ? interval(ns) : fallback(usual));
  return rows.concat([
    ["Interval", time(h.Interval, "30 s")],
    ["Timeout", time(h.Timeout, "30 s")],
    ["Retries", h.Retries || fallback("3")],
    ["Start period", time(h.StartPeriod, "0 s")],
    ["Start interval", time(h.StartInterval, "5 s")],
  ]);
}

function updatePolicy(c?: UpdateConfig): Row[] {
  if (!c) return [];
  return present({
    Parallelism: c.Parallelism ? count(c.Parallelism, "task") : "all tasks",
    Delay: interval(c.Delay),
    Order: c.Order,
    Monitor: interval(c.Monitor),
    "On failure": c.FailureAction,
    "Tolerated failures": `${number(100 * (c.MaxFailureRatio ?? 0))}%`,
  });
}

function sections(row: ServiceRow, { Spec: spec, Endpoint }: Service, networks: Map<string, string>) {
  const { ContainerSpec: c, RestartPolicy: restart = {}, Resources: resources, ...task } = spec.TaskTemplate;
  const labels = Object.entries(spec.Labels ?? {});
  const isPolicy = ([name]: Row) => name.startsWith("shoal.allow.");
  const tab = (to: string, text: string) => <a href={link(["services", row.Name, to])}>{text}</a>;
  return {
    Command: command(c),
    Environment: (c.Env ?? []).map((text) => (text.includes("=") ? pair(splitVariable(text)) : [text, "(unset)"])),
    Networks: (task.Networks ?? []).map(({ Target: id, Aliases: aliases }) => {
      const addresses = Endpoint?.VirtualIPs?.flatMap((ip) => (ip.NetworkID === id && ip.Addr?.split("/")[0]) || []);
      const facts = present({ "virtual IP": addresses?.join(", "), aliases: aliases?.join(", ") });
      return [networks.get(id) ?? id, facts.map((fact) => fact.join(" ")).join("\n")];
    }),
    Ports: (row.Ports ?? []).map((p) => [
      `${p.PublishedPort ?? "*"}→${p.TargetPort}/${p.Protocol}`,
      p.PublishMode === "host" ? "on the nodes of the tasks" : "routing mesh",
    ]),
    "Host names": present({ "HTTP proxy": row.Hosts && tab("hosts", row.Hosts.join("\n")), Container: c.Hostname }),
    "Network policy": [...labels.filter(isPolicy), ["Effective rules", tab("policy", "Show the rules")]],
    "Health check": healthCheck(c),
    Resources: (["Limits", "Reservations"] as const).flatMap((kind) => {
      const { NanoCPUs: cpus, MemoryBytes: memory, Pids: pids } = resources?.[kind] ?? {};
      const amounts = [cpus && count(cpus / 1e9, "CPU"), memory && bytes(memory), pids && count(pids, "PID")];
      return present({ [kind]: amounts.filter(Boolean).join(", ") });
    }),
    Mounts: (c.Mounts ?? []).map((m) => [m.Target, `${m.Type} ${m.Source ?? ""}${m.ReadOnly ? ", read-only" : ""}`]),
    Secrets: (c.Secrets ?? []).map((s) => [s.File?.Name ?? "", s.SecretName]),
    Configs: (c.Configs ?? []).map((s) => [s.File?.Name ?? "", s.ConfigName]),
    Placement: (task.Placement?.Constraints ?? []).map((text) => ["Constraint", text]),
    Labels: labels.filter((label) => !isPolicy(label)).map(pair),
    "Update policy": updatePolicy(spec.UpdateConfig),
    "Rollback policy": updatePolicy(spec.RollbackConfig),
    "Restart policy": present({
      Condition: restart.Condition,
      Delay: interval(restart.Delay),
      Attempts: restart.MaxAttempts || "unlimited",
      Window: restart.Window && interval(restart.Window),
    }),
  } satisfies Record<string, Row[]>;
}

export function Settings({ service }: { service: ServiceRow }) {
  const key = String(service.Version);
  const { value, error } = useLoad(key, () =>
    get<Service>(path("api", "services", service.ID), { insertDefaults: "true" }),
  );
  const networks = useLoad(key, () => get<{ Id: string; Name: string }[]>("api/networks"));
  const names = new Map(networks.value?.map((n) => [n.Id, n.Name]));
  const all = Object.entries<Row[]>(value ? sections(service, value, names) : {});
  const unset = all.flatMap(([title, rows]) => (rows.length > 0 ? [] : title.toLowerCase()));
  return (
    <>
      <Failure text={error ?? networks.error} />
      <div class="columns">
        {all.map(([title, rows]) => rows.length > 0 && <Definitions key={title} title={title} rows={rows} />)}
      </div>
      {unset.length > 0 && <p class="quiet">Not set: {unset.join(", ")}.</p>}
    </>
  );
}
