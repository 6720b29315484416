// The list of services, and one service.

import { changeImage, removeService, restart, rollBack, scale } from "./actions";
import { get, path } from "./api";
import { alive, nodes, phase, serviceNamed, services, session, sorted, taskName, tasksOf } from "./cluster";
import { Act } from "./confirm";
import { count, image, matches } from "./format";
import type { ComposeResponse, ServiceRow, TaskRow } from "./generated";
import { Problems, problems } from "./health";
import { useLoad } from "./hooks";
import { HostNames, HostTable } from "./hosts";
import { Logs } from "./logs";
import { link, parameter } from "./route";
import { EditService } from "./serviceedit";
import { Settings } from "./settings";
import { Age, Failure, Heading, Notes, Replicas, Search, ServiceLink, Table, Tabs, taskColumns } from "./widgets";

export function ServiceTable({ rows }: { rows: ServiceRow[] }) {
  return (
    <Table
      caption="Services"
      rows={rows}
      id={(s) => s.ID}
      none="No services."
      columns={{
        Service: (s) => <ServiceLink name={s.Name} />,
        Tasks: (s) => <Replicas service={s} />,
        Image: (s) => image(s.Image),
        ...(rows.some((s) => s.Hosts) && { "Host names": (s: ServiceRow) => s.Hosts && <HostNames service={s} /> }),
        Ports: (s) => (s.Ports?.length ? <Ports service={s} /> : null),
        Status: (s) => problems((p) => p.ServiceID === s.ID)[0]?.Title ?? (underWay(s) ? s.Update?.Message : ""),
      }}
    />
  );
}

export function Services() {
  const found = services.value.filter((s) => matches(parameter("q"), s.Name, image(s.Image), ...(s.Hosts ?? [])));
  return (
    <>
      <Heading title="Services">
        <Search what="Search names and images" />
      </Heading>
      <ServiceTable rows={found} />
    </>
  );
}

const portsShown = 8;

/** Links each port of TCP to a node that has it. */
function Ports({ service }: { service: ServiceRow }) {
  const own = new Set(tasksOf(service.ID).flatMap((t) => (phase(t) === "running" ? [t.NodeID] : [])));
  const ports = service.Ports ?? [];
  return (
    <span class="ports">
      {ports.slice(0, portsShown).map((p) => {
        const text = `${p.PublishedPort ?? "*"}→${p.TargetPort}${p.Protocol === "tcp" ? "" : `/${p.Protocol}`}`;
        const addr = nodes.value.find((n) => n.State === "ready" && (p.PublishMode !== "host" || own.has(n.ID)))?.Addr;
        if (p.Protocol !== "tcp" || !p.PublishedPort || !addr) return <span key={text}>{text}</span>;
        const scheme = String(p.TargetPort).endsWith("443") ? "https" : "http";
        const host = addr.includes(":") ? `[${addr}]` : addr;
        return (
          <a key={text} href={`${scheme}://${host}:${p.PublishedPort}/`} target="_blank" rel="noreferrer">
            {text}
          </a>
        );
      })}
      {ports.length > portsShown && `and ${ports.length - portsShown} more`}
    </span>
  );
}

const underWay = (s: ServiceRow) => s.Update !== undefined && !s.Update.State.endsWith("completed");

const tabs = {
  "": "Tasks",
  logs: "Logs",
  hosts: "Host names",
  policy: "Policy",
  settings: "Settings",
  edit: "Edit",
  file: "Compose file",
};

export function ServiceScreen({ name, tab }: { name: string; tab: string }) {
  const s = serviceNamed(name);
  if (!s) return <Heading title={`Service ${name} not found`} />;
  return (
    <>
      <Heading title={s.Name}>
        <Replicas service={s} />
        <div class="buttons">
          {s.Mode === "replicated" && <Act label="Scale" action={() => scale(s)} />}
          <Act label="Update image" action={() => changeImage(s)} />
          <Act label="Restart" action={() => restart(s)} />
          <Act label="Roll back" action={() => rollBack(s)} />
          <Act label="Remove" action={() => removeService(s)} />
        </div>
      </Heading>
      <p class="quiet facts">
        <span>{image(s.Image)}</span>
        <span>{s.Scale ? `autoscaling ${s.Scale}` : s.Mode}</span>
        {s.Stack && <a href={link(["stacks", s.Stack])}>stack {s.Stack}</a>}
        {s.Hosts && <HostNames service={s} />}
        <Ports service={s} />
      </p>
      <Problems list={problems((p) => p.ServiceID === s.ID)} />
      <Progress service={s} />
      <Tabs
        label="Service"
        base={["services", name]}
        current={tab}
        tabs={{ ...tabs, hosts: s.Hosts && tabs.hosts, edit: session.value?.Write ? tabs.edit : undefined }}
      />
      <Tab key={s.ID} service={s} tab={tab} />
    </>
  );
}

function Tab({ service, tab }: { service: ServiceRow; tab: string }) {
  switch (tab) {
    case "logs":
      return <Logs service={service} />;
    case "hosts":
      return <HostTable service={service} />;
    case "policy":
      return <PolicyTab name={service.Name} />;
    case "settings":
      return <Settings service={service} />;
    case "edit":
      return session.value?.Write ? <EditService service={service} /> : <Settings service={service} />;
    case "file":
      return <File service={service} />;
    case "shell":
      return <ShellTab key={parameter("task")} task={tasksOf(service.ID).find((t) => t.ID === parameter("task"))} />;
  }
  return <Tasks service={service} />;
}

function PolicyTab({ name }: { name: string }) {
  const { value, error } = useLoad("", () => import("./policy"));
  return value ? <value.ServicePolicy name={name} /> : <Failure text={error} />;
}

function Progress({ service: s }: { service: ServiceRow }) {
  if (!s.Update || !underWay(s)) return null;
  const done = tasksOf(s.ID).filter((t) => phase(t) === "running" && !t.Outdated).length;
  return (
    <label class="progress">
      <span>
        {s.Update.Message || s.Update.State}: {done} of {count(s.Desired ?? 0, "task")}
        {s.Update.StartedAt && (
          <span class="quiet">
            {" "}
            · for <Age of={s.Update.StartedAt} />
          </span>
        )}
      </span>
      <progress max={s.Desired || 1} value={done} />
    </label>
  );
}

function Tasks({ service }: { service: ServiceRow }) {
  const plots = useLoad("", () => import("./plots"));
  const found = tasksOf(service.ID).filter((t) => matches(parameter("q"), taskName(t), t.State, t.Err));
  const earlier = found.filter((t) => !alive(t)).sort((a, b) => Date.parse(b.Since) - Date.parse(a.Since));
  const shell = (t: TaskRow) =>
    phase(t) === "running" && (
      <a href={link(["services", service.Name, "shell"], { task: t.ID })} aria-label={`Open a shell in ${taskName(t)}`}>
        Open
      </a>
    );
  return (
    <>
      <div class="plots">{plots.value && <plots.value.Plots service={service} />}</div>
      <Failure text={plots.error} />
      {service.ScaleReason && <p class="quiet">Last {service.ScaleReason}</p>}
      <Search what="Search tasks" />
      <Table
        caption="Current tasks"
        rows={sorted(found.filter(alive), (t) => `${taskName(t)} ${t.ID}`)}
        id={(t) => t.ID}
        none="No running or starting tasks."
        columns={session.value?.Write ? { ...taskColumns, Shell: shell } : taskColumns}
      />
      {earlier.length > 0 && (
        <details>
          <summary>{count(earlier.length, "previous task")}</summary>
          <Table caption="Previous tasks" rows={earlier} id={(t) => t.ID} none="" columns={taskColumns} />
        </details>
      )}
    </>
  );
}

function ShellTab({ task }: { task?: TaskRow }) {
  const shell = useLoad("", () => import("./shell"));
  if (!task?.ContainerID) return <p>This task no longer exists.</p>;
  return (
    <>
      {shell.value && <shell.value.Shell container={task.ContainerID} name={taskName(task)} />}
      <Failure text={shell.error} />
    </>
  );
}

function File({ service }: { service: ServiceRow }) {
  const { value, error } = useLoad(String(service.Version), () =>
    get<ComposeResponse>(path("ui", "services", service.ID, "file")),
  );
  return (
    <>
      <Failure text={error} />
      {value && <pre class="file">{value.File}</pre>}
      <Notes notes={value?.Notes} />
    </>
  );
}
