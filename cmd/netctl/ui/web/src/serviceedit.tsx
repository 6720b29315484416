// The Edit tab of a service. The form sends only what the user has changed, and netctl ui applies those changes to the
// current specification. So a second preview keeps the changes that another user has made in the meantime.

import { useEffect, useRef, useState } from "preact/hooks";
import { inspect, rollout, sendUpdate } from "./actions";
import { call, message, path } from "./api";
import { Changes } from "./changes";
import { alive, stale, tasksOf } from "./cluster";
import { Input } from "./confirm";
import type { ServiceSpec } from "./docker";
import type { EditPlan, ServiceRow } from "./generated";
import { useLoad } from "./hooks";
import { checkPairs, type Pair, PairsEditor } from "./pairs";
import { looksSecret } from "./sensitive";
import { exactSize, splitVariable } from "./spectext";
import { Failure, Notes } from "./widgets";

type ServicePlan = EditPlan & { Spec: ServiceSpec };

const amountFields = [
  ["CPU limit", "Limits", "CPUs"],
  ["Memory limit", "Limits", "Memory"],
  ["CPU reservation", "Reservations", "CPUs"],
  ["Memory reservation", "Reservations", "Memory"],
] as const;

const stackLabel = /^com\.docker\.stack\.(namespace|image)$/;

function formOf({ Labels: labels = {}, TaskTemplate: task }: ServiceSpec) {
  // If a variable occurs twice, the container uses the last value.
  const env = [...new Map(task.ContainerSpec.Env?.map(splitVariable))];
  const own = Object.entries(labels).filter(([name]) => !stackLabel.test(name));
  return {
    env,
    labels: own,
    hidden: new Set([...env, ...own].filter((pair) => pair[1] && looksSecret(pair.join("=")))),
    amounts: amountFields.map(([, kind, resource]) => {
      const { NanoCPUs: cpus, MemoryBytes: memory } = task.Resources?.[kind] ?? {};
      return (resource === "CPUs" ? cpus && String(cpus / 1e9) : memory && exactSize(memory)) || "";
    }),
  };
}

type Form = ReturnType<typeof formOf>;

/** Returns the new values by name, with null for a removed name. Unchanged pairs are neither checked nor trimmed. */
function changedPairs(noun: string, before: Pair[], after: Pair[]) {
  const old = new Map(before);
  const isUnchanged = ([name, value]: Pair) => old.get(name) === value;
  const kept = new Map(after.filter(isUnchanged));
  const edited = after.filter((pair) => !isUnchanged(pair));
  const clashes = edited.flatMap(([name]): Pair[] => (kept.has(name.trim()) ? [[name, ""]] : []));
  const removed = before.flatMap(([name]) => (kept.has(name) ? [] : [[name, null]]));
  return Object.fromEntries([...removed, ...checkPairs(noun, [...edited, ...clashes])]);
}

function editOf(before: Form, after: Form) {
  const amounts: Record<"Limits" | "Reservations", Record<string, string | undefined>> = {
    Limits: {},
    Reservations: {},
  };
  amountFields.forEach(([, kind, resource], i) => {
    if (after.amounts[i] !== before.amounts[i]) amounts[kind][resource] = after.amounts[i];
  });
  return {
    Env: changedPairs("variable", before.env, after.env),
    Labels: changedPairs("label", before.labels, after.labels),
    ...amounts,
  };
}

export function EditService({ service }: { service: ServiceRow }) {
  const { value, error } = useLoad("", () => inspect(service));
  return value ? <Editor service={service} spec={value.Spec} /> : <Failure text={error} />;
}

interface Outcome {
  busy?: boolean;
  plan?: ServicePlan;
  /** The warnings of the managers, once the edit is applied. */
  applied?: string[];
  error?: string;
}

/** The edits that are not applied yet, by service ID. They are kept while the user looks at other screens. */
const drafts = new Map<string, { initial: Form; form: Form }>();

function Editor({ service, spec }: { service: ServiceRow; spec: ServiceSpec }) {
  const [initial, setInitial] = useState(() => drafts.get(service.ID)?.initial ?? formOf(spec));
  const [form, setForm] = useState(drafts.get(service.ID)?.form ?? initial);
  if (form === initial) drafts.delete(service.ID);
  else drafts.set(service.ID, { initial, form });
  const reset = (to: ServiceSpec) => {
    const next = formOf(to);
    setInitial(next);
    setForm(next);
  };
  const [outcome, setOutcome] = useState<Outcome>({});
  const result = useRef<HTMLDivElement>(null);
  // The result appears below a long form, often outside the window.
  useEffect(() => {
    if (outcome.plan || outcome.error || outcome.applied) result.current?.scrollIntoView({ block: "nearest" });
  }, [outcome]);
  const change = (part: Partial<Form>) => {
    setForm({ ...form, ...part });
    setOutcome({});
  };
  const attempt = async (step: () => Promise<Outcome>) => {
    if (outcome.busy) return;
    setOutcome({ busy: true });
    setOutcome(await step().catch((error) => ({ error: message(error) })));
  };
  const preview = (e: Event) => {
    e.preventDefault();
    attempt(async () => ({
      plan: await call<ServicePlan>("POST", path("ui", "services", service.ID, "plan"), {}, editOf(initial, form)),
    }));
  };
  const apply = (plan: ServicePlan) =>
    attempt(async () => {
      const advice = "after the preview, so nothing was applied. Preview your changes again.";
      const warnings = await sendUpdate(service.ID, plan.Spec, { version: plan.Version }, advice);
      reset(plan.Spec);
      return { applied: warnings ?? [] };
    });
  const discard = () =>
    attempt(async () => {
      reset((await inspect(service)).Spec);
      return {};
    });
  const pairs = (title: string, noun: string, key: "env" | "labels") => (
    <PairsEditor title={title} noun={noun} pairs={form[key]} hidden={form.hidden} set={(to) => change({ [key]: to })} />
  );
  return (
    <form class="service-editor" onSubmit={preview}>
      {/* Input during a request would not be part of the preview that follows. */}
      <div inert={outcome.busy}>
        {pairs("Environment variables", "variable", "env")}
        <div class="amounts">
          {amountFields.map(([label], i) => (
            <Input
              key={label}
              field={{ label, optional: true }}
              value={form.amounts[i] ?? ""}
              set={(to) => change({ amounts: form.amounts.with(i, to) })}
            />
          ))}
        </div>
        <p class="quiet">Enter CPUs as 0.5 and memory as 512M. An empty field means none.</p>
        {pairs("Service labels", "label", "labels")}
      </div>
      <div class="buttons">
        <button type="submit" class={outcome.plan ? "" : "main"} aria-disabled={outcome.busy}>
          Preview changes
        </button>
        <button type="button" disabled={form === initial} onClick={discard}>
          Discard changes
        </button>
      </div>
      <div ref={result} aria-live="polite">
        <Failure text={outcome.error} />
        {outcome.plan && <Preview service={service} plan={outcome.plan} apply={apply} />}
        {outcome.applied && <p>The changes were applied.</p>}
        <Notes notes={outcome.applied} />
      </div>
    </form>
  );
}

function effects(service: ServiceRow, { Spec: spec, Changes: changes }: ServicePlan): string[] {
  if (spec.Labels?.["shoal.schedule"]) return ["The changes apply to the next scheduled run."];
  if (changes?.[0]?.Restarts || service.Mode.endsWith("job")) return rollout(service, spec.UpdateConfig);
  const outdated = tasksOf(service.ID).some((t) => alive(t) && t.Outdated);
  return [outdated ? "The unfinished update will continue to replace tasks." : "No tasks will be replaced."];
}

function Preview({
  service,
  plan,
  apply,
}: {
  service: ServiceRow;
  plan: ServicePlan;
  apply: (plan: ServicePlan) => void;
}) {
  if (plan.Changes?.[0]?.Action !== "update") return <p>There are no changes to apply.</p>;
  return (
    <>
      <Changes plan={plan} />
      <p>{effects(service, plan).join(" ")}</p>
      {service.Stack && (
        <p>The next deployment of the stack {service.Stack} overwrites this edit, unless you also change its file.</p>
      )}
      <button type="button" class="main" disabled={stale.value} onClick={() => apply(plan)}>
        Apply
      </button>
    </>
  );
}
