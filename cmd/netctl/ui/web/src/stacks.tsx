// The list of stacks, the screen of one stack, and its removal.

import { call, get } from "./api";
import { services, sorted } from "./cluster";
import { Act, type Action } from "./confirm";
import { count, matches } from "./format";
import type { StackObject } from "./generated";
import { Problems, problems } from "./health";
import { reload, reloads, useLoad } from "./hooks";
import { leaveAfter, link, parameter } from "./route";
import { ServiceTable } from "./services";
import { discardDraft, StackEditor } from "./stackeditor";
import { Failure, Heading, Search, Table } from "./widgets";

const listObjects = () => get<StackObject[]>("ui/stacks");
const servicesOf = (stack: string) => services.value.filter((s) => s.Stack === stack);
/** The daemon's lists contain all configs in full, so they are reloaded only when a stack appears or disappears. */
function useObjects() {
  const stacks = new Set(services.value.map((s) => s.Stack));
  return useLoad(`${reloads.value} ${stacks.size}`, listObjects);
}

async function removeStack(name: string): Promise<Action> {
  const objects = (await listObjects()).filter((o) => o.Stack === name);
  const all = [...servicesOf(name).map(({ Name }) => ({ Kind: "service", Name })), ...objects];
  if (all.length === 0) throw new Error(`${name} has already been removed.`);
  return {
    title: `Remove the stack ${name}`,
    verb: "Remove",
    effect: () => [
      ...[...Map.groupBy(all, (o) => o.Kind)].map(
        ([kind, list]) =>
          `${count(list.length, kind)} will be removed: ${sorted(
            list.map((o) => o.Name),
            String,
          ).join(", ")}.`,
      ),
      "The removal cannot be undone. Volumes are kept.",
    ],
    run: async () => {
      await leaveAfter(call("DELETE", "ui/stacks", { name }), "stacks").finally(reload);
      discardDraft(name);
      return [];
    },
  };
}

export function Stacks() {
  const objects = useObjects();
  const stacks = Map.groupBy(services.value, (s) => s.Stack ?? "");
  for (const { Stack } of objects.value ?? []) if (!stacks.has(Stack)) stacks.set(Stack, []);
  const rows = [...stacks].filter(([name]) => name !== "" && matches(parameter("q"), name));
  return (
    <>
      <Heading title="Stacks">
        <Search what="Search stacks" />
      </Heading>
      <Table
        caption="Stacks"
        rows={sorted(rows, ([name]) => name)}
        id={([name]) => name}
        none="No stacks."
        columns={{
          Stack: ([name]) => <a href={link(["stacks", name])}>{name}</a>,
          Services: ([, own]) => own.length,
          State: ([, own]) => {
            if (own.length === 0) return <span class="badge">no services</span>;
            const errors = problems((p) => p.Severity === "error" && own.some((s) => s.ID === p.ServiceID)).length;
            if (errors > 0) return <span class="badge bad">{count(errors, "problem")}</span>;
            const starting = own.some((s) => !s.Mode.endsWith("job") && (s.Running ?? 0) < (s.Desired ?? 0));
            return starting ? <span class="badge warn">starting</span> : <span class="badge good">healthy</span>;
          },
        }}
      />
      <h2>Deploy a stack</h2>
      <StackEditor />
      <Failure text={objects.error} />
    </>
  );
}

export function StackScreen({ name }: { name: string }) {
  const objects = useObjects();
  const own = servicesOf(name);
  const left = (objects.value ?? []).filter((o) => o.Stack === name).map((o) => `${o.Kind} ${o.Name}`);
  return (
    <>
      <Heading title={name}>
        <div class="buttons">
          {own.length + left.length > 0 && <Act label="Remove stack" action={() => removeStack(name)} />}
        </div>
      </Heading>
      <Problems list={problems((p) => own.some((s) => s.ID === p.ServiceID))} />
      {own.length > 0 ? (
        <ServiceTable rows={own} />
      ) : (
        <p>
          {left.length > 0 ? `This stack has no services, only ${left.join(", ")}.` : "This stack is not deployed."}
        </p>
      )}
      <h2>{own.length > 0 ? "Update the stack" : "Deploy the stack"}</h2>
      <StackEditor key={name} stack={name} />
      <Failure text={objects.error} />
    </>
  );
}
