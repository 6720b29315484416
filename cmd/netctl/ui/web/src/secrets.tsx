// The Secrets screen: secrets and configs, with the services that use them.

import { useEffect, useRef, useState } from "preact/hooks";
import { get, path, socket } from "./api";
import { services, session, visible } from "./cluster";
import { Act } from "./confirm";
import type { Service } from "./docker";
import { bytes, matches } from "./format";
import type { FileSummary } from "./generated";
import { useLoad } from "./hooks";
import { link, parameter } from "./route";
import { create, inspectStored, remove, rotate } from "./secretactions";
import { decode, type Kind, stackOf, usersByName } from "./secretdata";
import { Age, Failure, Heading, Search, ServiceLink, Table, Tabs } from "./widgets";

const batchMs = 100;
const retryMs = 2000;
/** If more services than this have changed, one request for all services replaces the individual requests. */
const inspectedUpTo = 10;
const linksUpTo = 20;

/** Lists secrets or configs when the event stream opens, and again after each event. Polling would be expensive. */
function useStored(kind: Kind) {
  const [changes, setChanges] = useState(0);
  const [attempt, setAttempt] = useState(0);
  const loaded = useLoad(String(changes), async () => (changes ? get<FileSummary[]>(`ui/${kind}s`) : undefined));
  const failed = loaded.error && loaded;
  useEffect(() => {
    if (!visible.value) return;
    let timer = 0;
    const later = (ms: number, action: () => void) => {
      clearTimeout(timer);
      timer = setTimeout(action, ms);
    };
    const ws = socket("api/events", { filters: JSON.stringify({ type: [kind] }) });
    const reload = () => setChanges((n) => n + 1);
    ws.onmessage = () => later(batchMs, reload);
    ws.onclose = () => {
      reload();
      later(retryMs, () => setAttempt(attempt + 1));
    };
    return () => {
      ws.onmessage = ws.onclose = null;
      ws.close();
      clearTimeout(timer);
    };
  }, [attempt, visible.value]);
  useRetry(failed, () => setAttempt(attempt + 1));
  return loaded;
}

/** Calls retry some time after each new failure. */
function useRetry(failure: unknown, retry: () => void) {
  useEffect(() => {
    const timer = failure && visible.value ? setTimeout(retry, retryMs) : 0;
    return () => clearTimeout(timer);
  }, [failure, visible.value]);
}

/** Returns the specs of all services. After the first request, it loads only the services that have changed. */
function useSpecs() {
  const cache = useRef(new Map<string, Service>()).current;
  const [attempt, setAttempt] = useState(0);
  const rows = services.value;
  const refresh = async () => {
    const changed = services.peek().filter((s) => (cache.get(s.ID)?.Version.Index ?? -1) < s.Version);
    const fresh =
      changed.length > inspectedUpTo
        ? get<Service[]>("api/services")
        : Promise.all(changed.map((s) => get<Service>(path("api", "services", s.ID))));
    for (const service of await fresh) cache.set(service.ID, service);
  };
  // During a large deployment, concurrent loads would each request all services.
  const pending = useRef(Promise.resolve());
  const loaded = useLoad(`${attempt} ${rows.map((s) => s.Version)}`, async () => {
    pending.current = pending.current.then(refresh, refresh);
    await pending.current;
    return rows.flatMap(({ ID: id, Name: name }) => {
      const spec = cache.get(id)?.Spec;
      return spec ? [{ id, name, spec }] : [];
    });
  });
  useRetry(loaded.error && loaded, () => setAttempt(attempt + 1));
  return loaded;
}

export function Secrets({ tab, name }: { tab: string; name: string }) {
  const kind = tab === "configs" ? "config" : "secret";
  return <List key={kind} kind={kind} opened={kind === "config" ? name : ""} />;
}

function List({ kind, opened }: { kind: Kind; opened: string }) {
  const [stored, specs] = [useStored(kind), useSpecs()];
  const users = usersByName(kind, stored.value ?? [], specs.value ?? []);
  const usersOf = (item: FileSummary) => users.get(item.Spec.Name) ?? [];
  const rows = stored.value?.filter((item) =>
    opened
      ? item.Spec.Name === opened
      : matches(parameter("q"), item.Spec.Name, stackOf(item), ...usersOf(item).map((user) => user.name)),
  );
  const actions = (item: FileSummary) => (
    <div class="buttons">
      <Act label="Rotate" of={item.Spec.Name} action={() => rotate(kind, item, usersOf(item))} />
      <Act label="Remove" of={item.Spec.Name} action={() => remove(kind, item, usersOf(item))} />
    </div>
  );
  return (
    <>
      <Heading title={opened || "Secrets"}>
        {!opened && (
          <div class="buttons">
            <Search what={`Search ${kind}s`} />
            <Act main label={`Create ${kind}`} action={() => create(kind)} />
          </div>
        )}
      </Heading>
      <Tabs
        label="Secrets and configs"
        base={["secrets"]}
        current={kind === "config" ? "configs" : ""}
        tabs={{ "": "Secrets", configs: "Configs" }}
      />
      {rows && specs.value && (
        <Table
          caption={kind === "secret" ? "Secrets" : "Configs"}
          rows={rows}
          id={(item) => item.Spec.Name}
          none={`No ${kind}s found.`}
          columns={{
            Name: ({ Spec: { Name } }) =>
              kind === "config" && !opened ? <a href={link(["secrets", "configs", Name])}>{Name}</a> : Name,
            Stack: (item) => stackOf(item) && <a href={link(["stacks", stackOf(item)])}>{stackOf(item)}</a>,
            "Last changed": (item) => <Age of={item.UpdatedAt} />,
            "Used by": (item) => <Users names={usersOf(item).map((user) => user.name)} />,
            ...(session.value?.Write && { Actions: actions }),
          }}
        />
      )}
      <Failure text={stored.error ?? specs.error} />
      {opened && rows?.[0] && <Content key={opened} id={rows[0].ID} />}
    </>
  );
}

function Users({ names }: { names: string[] }) {
  if (names.length === 0) return <span class="quiet">no service</span>;
  return (
    <div class="hosts">
      {names.slice(0, linksUpTo).map((name) => (
        <ServiceLink key={name} name={name} />
      ))}
      {names.length > linksUpTo && `and ${names.length - linksUpTo} more`}
    </div>
  );
}

function Content({ id }: { id: string }) {
  const { value, error } = useLoad(id, async () => {
    const data = (await inspectStored("config", id)).Spec.Data ?? "";
    return decode(data) ?? `(${bytes(atob(data).length)} of binary data)`;
  });
  return (
    <>
      <h2>Content</h2>
      {value && <pre>{value}</pre>}
      <Failure text={error} />
    </>
  );
}
