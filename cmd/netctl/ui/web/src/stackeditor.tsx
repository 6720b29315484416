// The editor that previews and deploys a Compose file.

import { useEffect, useRef, useState } from "preact/hooks";
import { call, get, message, path } from "./api";
import { Changes } from "./changes";
import { session, stale } from "./cluster";
import { CodeArea, goToLine, scrollToLine } from "./codearea";
import type { ComposeResponse, Credentials, DeployResponse, Env, FileProblem, Plan, Variable } from "./generated";
import { link } from "./route";
import { CredentialInputs, VariableInputs, type VariableValues } from "./stackinputs";
import { Failure, Notes } from "./widgets";

const fileBytes = 1 << 20;

/** Returns the text of a file as editors save it: UTF-8, or with a byte order mark UTF-16. */
async function textOf(file: File): Promise<string> {
  if (file.size > fileBytes) throw new Error(`${file.name} is larger than the limit of 1 MiB.`);
  const data = new Uint8Array(await file.arrayBuffer());
  const encoding = { "255,254": "utf-16le", "254,255": "utf-16be" }[data.subarray(0, 2).join()] ?? "utf-8";
  try {
    return new TextDecoder(encoding, { fatal: true }).decode(data).replace(/\r\n?/g, "\n");
  } catch {
    throw new Error(`${file.name} is not valid text. Save it as UTF-8.`);
  }
}

/** Returns the problems for which the server has rejected a file. In that case, nothing has changed. */
const problemsOf = (error: unknown) => (error as { body?: { Problems?: FileProblem[] } }).body?.Problems;

interface Outcome {
  plan?: Plan;
  problems?: FileProblem[];
  output?: string;
  notes?: string[];
  error?: string;
  busy?: boolean;
}

interface Draft {
  typed: string;
  text: string;
  values: VariableValues;
}

/** The input for each stack, and for a new stack. It is kept while the user looks at other screens. */
const drafts = new Map<string | undefined, Draft>();

export const discardDraft = (stack?: string) => drafts.delete(stack);

/** Returns the variables of a file, shortly after each edit. While the file is invalid, the last list stays. */
function useVariables(text: string, retry: unknown): Variable[] {
  const [used, setUsed] = useState<Variable[]>([]);
  useEffect(() => {
    if (text.trim() === "") return setUsed([]);
    let wanted = true;
    const load = () =>
      call<Variable[]>("POST", "ui/compose/variables", {}, { File: text }).then(
        (list) => wanted && setUsed(list),
        () => {}, // the preview reports the error
      );
    const timer = setTimeout(load, 250);
    return () => {
      wanted = false;
      clearTimeout(timer);
    };
  }, [text, retry]);
  return used;
}

function OpenFile({ label, open }: { label: string; open: (file?: File) => void }) {
  const input = useRef<HTMLInputElement>(null);
  const opened = (element: HTMLInputElement) => {
    open(element.files?.[0]);
    element.value = ""; // so that the same file can be opened again
  };
  return (
    <>
      <button type="button" onClick={() => input.current?.click()}>
        {label}
      </button>
      <input ref={input} type="file" hidden aria-label={label} onChange={(e) => opened(e.currentTarget)} />
    </>
  );
}

export function StackEditor({ stack }: { stack?: string }) {
  const [draft, setDraft] = useState<Draft>(drafts.get(stack) ?? { typed: "", text: "", values: new Map() });
  const [credentials, setCredentials] = useState<Credentials[]>([]);
  const [outcome, setOutcome] = useState<Outcome>({});
  // The variables of a deployed stack may be secret, and must not become the values of the next new stack.
  if (outcome.output || !draft.text) discardDraft(stack);
  else drafts.set(stack, draft);
  const used = useVariables(draft.text, outcome.problems);
  const area = useRef<HTMLTextAreaElement>(null);
  const name = stack ?? draft.typed.trim();
  const attempt = async (step: () => Promise<Outcome>) => {
    if (outcome.busy) return;
    setOutcome({ busy: true });
    const next: Outcome = await step().catch((e) =>
      problemsOf(e) ? { problems: problemsOf(e) } : { error: message(e) },
    );
    setOutcome(next);
    const line = next.problems?.find((p) => p.Line)?.Line;
    if (line && area.current) scrollToLine(area.current, line);
  };
  /** Returns the new outcome. It has no plan, because the plan applied to the earlier input. */
  const edit = (change: Partial<Draft>, notes?: string[]): Outcome => {
    setDraft((old) => ({ ...old, ...change }));
    return { notes };
  };
  /** The problems stay visible while the user fixes them, until their line numbers may be wrong. */
  const type = (change: Partial<Draft>) => {
    const sameLines = change.text === undefined || change.text.split("\n").length === draft.text.split("\n").length;
    setOutcome({ ...edit(change), problems: sameLines ? outcome.problems : undefined });
  };
  const open = (file?: File) => file && attempt(async () => edit({ text: await textOf(file) }));
  const openEnv = (file?: File) =>
    file &&
    attempt(async () => {
      const body = { File: await textOf(file) };
      const env = await call<Env>("POST", "ui/compose/env", {}, body);
      const kept = [...draft.values].filter(([name]) => used.some((v) => v.Name === name));
      return edit({ values: new Map([...kept, ...Object.entries(env.Values ?? {})]) }, env.Notes);
    });
  const running = () =>
    attempt(() =>
      get<ComposeResponse>(path("ui", "stacks", name, "file")).then((f) => edit({ text: f.File }, f.Notes)),
    );
  const send = <T,>(step: string) => {
    const body = { File: draft.text, Variables: Object.fromEntries(draft.values), Credentials: credentials };
    return call<T>("POST", path("ui", "stacks", name, step), {}, body);
  };
  const preview = () => send<Plan>("plan").then((plan) => ({ plan }));
  const deploy = async (): Promise<Outcome> => {
    const now = await preview();
    if (JSON.stringify(now.plan.Changes) !== JSON.stringify(outcome.plan?.Changes)) {
      return { ...now, error: "The stack changed after the preview, so nothing was deployed. Review the new preview." };
    }
    return send<DeployResponse>("deploy").then(
      ({ Output }) => ({ output: (Output ?? []).join("\n") }),
      (error) => {
        if (problemsOf(error)) throw error;
        return { error: `${message(error)}\nThe stack may be partly deployed. Fix the error and deploy again.` };
      },
    );
  };
  const submit = (e: Event) => {
    e.preventDefault();
    attempt(preview);
  };
  return (
    <form class="editor" onSubmit={submit}>
      {stack === undefined && (
        <label class="field">
          Stack name
          <input
            name="stack"
            required
            readOnly={outcome.busy}
            value={draft.typed}
            onInput={(e) => type({ typed: e.currentTarget.value })}
          />
        </label>
      )}
      <div class="editor-columns">
        <div class="field">
          Compose file
          <CodeArea
            area={area}
            marked={outcome.problems?.map((p) => p.Line) ?? []}
            aria-label="Compose file"
            required
            rows={16}
            readOnly={outcome.busy}
            placeholder="Paste or drop a Compose file here"
            value={draft.text}
            onInput={(e) => type({ text: e.currentTarget.value })}
            onDrop={(e) => open(e.dataTransfer?.files[0]) && e.preventDefault()}
          />
        </div>
        <div class="editor-inputs">
          <fieldset class="pairs" disabled={outcome.busy}>
            <legend>Variables</legend>
            <VariableInputs used={used} values={draft.values} set={(values) => type({ values })} />
            <OpenFile label="Open a .env file" open={openEnv} />
          </fieldset>
          {session.value?.Write && (
            <fieldset class="pairs" disabled={outcome.busy}>
              <legend>Registry credentials</legend>
              <CredentialInputs
                list={credentials}
                set={(list) => {
                  setCredentials(list);
                  type({});
                }}
              />
            </fieldset>
          )}
        </div>
        <div class="buttons">
          <button type="submit" class={outcome.plan ? "" : "main"} disabled={outcome.busy}>
            Preview changes
          </button>
          {stack !== undefined && (
            <button type="button" onClick={running}>
              Load the running stack
            </button>
          )}
          <OpenFile label="Open a Compose file" open={open} />
        </div>
        <div aria-live="polite">
          <Failure text={outcome.error} />
          {outcome.problems?.map(({ Line: line, Message }, i) => (
            <p key={i} class="failure editor-error">
              {line && (
                <button type="button" onClick={() => area.current && goToLine(area.current, line)}>
                  Line {line}
                </button>
              )}
              {Message}
            </p>
          ))}
          <Notes notes={outcome.notes} />
          {outcome.plan && <Preview plan={outcome.plan} deploy={() => attempt(deploy)} />}
          {outcome.output && (
            <>
              <pre class="output">{outcome.output}</pre>
              <p>
                <a href={link(["stacks", name])}>{name}</a> is deployed. Its tasks are starting.
              </p>
            </>
          )}
        </div>
      </div>
    </form>
  );
}

function Preview({ plan, deploy }: { plan: Plan; deploy: () => void }) {
  return (
    <>
      <Changes plan={plan} />
      {session.value?.Write ? (
        <button type="button" class="main" disabled={stale.value} onClick={deploy}>
          Deploy
        </button>
      ) : (
        <p class="quiet">Deploying requires netctl ui --write, and the admin or deployer role.</p>
      )}
    </>
  );
}
