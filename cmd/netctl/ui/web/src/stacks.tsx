// Stacks: their services, and a file's way from the editor to the cluster.

import { useState } from "preact/hooks";
import { call, get, message, path } from "./api";
import { Changes } from "./changes";
import { services, session, sorted } from "./cluster";
import { count, matches } from "./format";
import { Problems, problems } from "./health";
import { link, parameter } from "./route";
import { ServiceTable } from "./services";
import type { ComposeFile, Deployed, Plan } from "./types";
import { Failure, Heading, Notes, Search, Table } from "./widgets";

export function Stacks() {
  const stacks = [...Map.groupBy(services.value, (s) => s.Stack ?? "")].filter(
    ([name]) => name !== "" && matches(parameter("q"), name),
  );
  return (
    <>
      <Heading title="Stacks">
        <Search what="Search stacks" />
      </Heading>
      <Table
        caption="Stacks"
        rows={sorted(stacks, ([name]) => name)}
        id={([name]) => name}
        none="No stacks."
        columns={{
          Stack: ([name]) => <a href={link(["stacks", name])}>{name}</a>,
          Services: ([, own]) => own.length,
          State: ([, own]) => {
            const errors = problems((p) => p.Severity === "error" && own.some((s) => s.ID === p.ServiceID)).length;
            return (
              <span class={`badge ${errors ? "bad" : "good"}`}>{errors ? count(errors, "problem") : "healthy"}</span>
            );
          },
        }}
      />
      <h2>Deploy a stack</h2>
      <Editor />
    </>
  );
}

export function StackScreen({ name }: { name: string }) {
  const own = services.value.filter((s) => s.Stack === name);
  return (
    <>
      <Heading title={name} />
      <Problems list={problems((p) => own.some((s) => s.ID === p.ServiceID))} />
      {own.length > 0 ? <ServiceTable rows={own} /> : <p>This stack is not deployed.</p>}
      <h2>{own.length > 0 ? "Update the stack" : "Deploy the stack"}</h2>
      <Editor key={name} stack={name} />
    </>
  );
}

const fileBytes = 1 << 20;

/** Returns the text of a file as editors save it: UTF-8, or with a byte order mark UTF-16. */
async function textOf(file: File): Promise<string> {
  if (file.size > fileBytes) throw new Error(`${file.name} is larger than the 1 MiB limit for Compose files.`);
  const data = new Uint8Array(await file.arrayBuffer());
  const encoding = { "255,254": "utf-16le", "254,255": "utf-16be" }[data.subarray(0, 2).join()] ?? "utf-8";
  try {
    return new TextDecoder(encoding, { fatal: true }).decode(data);
  } catch {
    throw new Error(`${file.name} is not valid text. Save it as UTF-8.`);
  }
}

interface Outcome {
  plan?: Plan;
  output?: string[];
  notes?: string[];
  error?: string;
  busy?: boolean;
}

/** What was typed for each stack, and for a new one. It outlasts a look at another screen. */
const drafts = new Map<string | undefined, { typed: string; text: string }>();

function Editor({ stack }: { stack?: string }) {
  const [typed, setTyped] = useState(drafts.get(stack)?.typed ?? "");
  const [text, setText] = useState(drafts.get(stack)?.text ?? "");
  drafts.set(stack, { typed, text });
  const [outcome, setOutcome] = useState<Outcome>({});
  const name = stack ?? typed.trim();
  const attempt = async (step: () => Promise<Outcome>) => {
    setOutcome({ busy: true });
    setOutcome(await step().catch((error) => ({ error: message(error) })));
  };
  const edit = (file: string, notes?: string[]): Outcome => {
    setText(file);
    return { notes }; // without the plan: it was made for other text
  };
  const open = (file?: File | null) => file && attempt(async () => edit(await textOf(file)));
  const running = () =>
    attempt(() => get<ComposeFile>(path("ui", "stacks", name, "file")).then((f) => edit(f.File, f.Notes)));
  const send = <T,>(step: string) => call<T>("POST", path("ui", "stacks", name, step), {}, { File: text });
  const plan = (e: Event) => {
    e.preventDefault();
    attempt(async () => ({ plan: await send<Plan>("plan") }));
  };
  const deploy = () =>
    attempt(async () => {
      const plan = await send<Plan>("plan");
      if (JSON.stringify(plan) !== JSON.stringify(outcome.plan)) {
        return { plan, error: "The stack changed after the preview, so nothing was deployed. Review the new preview." };
      }
      return send<Deployed>("deploy").then(
        ({ Output: output = [] }) => ({ output }),
        (error) => ({
          error: `${message(error)}\nThe stack may be partly deployed. Fix the error and deploy again.`,
        }),
      );
    });
  const dropped = (e: DragEvent) => {
    if (open(e.dataTransfer?.files[0])) e.preventDefault();
  };
  const rename = (to: string) => {
    setTyped(to);
    setOutcome({});
  };
  return (
    <form class="editor" onSubmit={plan}>
      {stack === undefined && (
        <label class="field">
          Stack name
          <input
            name="stack"
            required
            readOnly={outcome.busy}
            value={typed}
            onInput={(e) => rename(e.currentTarget.value)}
          />
        </label>
      )}
      <label class="field">
        Compose file
        <textarea
          required
          rows={12}
          spellcheck={false}
          readOnly={outcome.busy}
          placeholder="Paste or drop a Compose file here"
          value={text}
          onInput={(e) => setOutcome(edit(e.currentTarget.value))}
          onDrop={dropped}
        />
      </label>
      <div class="buttons">
        <button type="submit" class={outcome.plan ? "" : "main"} disabled={outcome.busy}>
          Preview changes
        </button>
        {stack !== undefined && (
          <button type="button" onClick={running}>
            Load the running stack
          </button>
        )}
        <input type="file" aria-label="Open a Compose file" onChange={(e) => open(e.currentTarget.files?.[0])} />
      </div>
      <div aria-live="polite">
        <Failure text={outcome.error} />
        <Notes notes={outcome.notes} />
        {outcome.plan && <Preview plan={outcome.plan} deploy={deploy} />}
        {outcome.output && (
          <>
            <pre class="output">{outcome.output.join("\n")}</pre>
            <p>
              <a href={link(["stacks", name])}>{name}</a> is deployed. Its tasks are starting.
            </p>
          </>
        )}
      </div>
    </form>
  );
}

function Preview({ plan, deploy }: { plan: Plan; deploy: () => void }) {
  return (
    <>
      <Changes plan={plan} />
      <p class="quiet">The managers validate the stack again when you deploy it.</p>
      {session.value?.Write ? (
        <button type="button" class="main" onClick={deploy}>
          Deploy
        </button>
      ) : (
        <p class="quiet">The web UI is read-only. Start netctl ui with --write to deploy.</p>
      )}
    </>
  );
}
