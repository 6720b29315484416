// Nothing changes the cluster before a dialog has said what will happen.

import { signal } from "@preact/signals";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { message } from "./api";
import { session } from "./cluster";
import { Failure, Notes } from "./widgets";

export interface Action {
  title: string;
  verb: string;
  /** A value that the person enters. */
  field?: { label: string; value: string; number?: boolean };
  /** Says what will happen, in sentences. */
  effect: (value: string) => string[];
  /** Does it, and returns the warnings of the managers. */
  run: (value: string) => Promise<string[] | null | undefined>;
}

const asked = signal<Action | undefined>(undefined);

addEventListener("hashchange", () => (asked.value = undefined));

/** How long a button says why it has nothing to offer. */
const errorShownMs = 6000;

/** A button that asks before it acts. A page that may only read has none; nor has a deployer's for what admins do. */
export function Act(props: { label: string; action: () => Action | Promise<Action>; admin?: boolean; main?: boolean }) {
  const [error, setError] = useState("");
  if (!session.value?.Write || (props.admin && session.value.Role !== "admin")) return null;
  const ask = async () => {
    try {
      asked.value = await props.action();
      setError("");
    } catch (e) {
      setError(message(e));
      setTimeout(setError, errorShownMs, "");
    }
  };
  return (
    <>
      <button type="button" class={props.main ? "main" : ""} onClick={ask}>
        {props.label}
      </button>
      <Failure text={error} />
    </>
  );
}

export function Confirmation() {
  return asked.value ? <Dialog action={asked.value} /> : null;
}

function Dialog({ action }: { action: Action }) {
  const dialog = useRef<HTMLDialogElement>(null);
  const [value, setValue] = useState(action.field?.value ?? "");
  const [state, setState] = useState<{ busy?: boolean; error?: string; warnings?: string[] }>({});
  useLayoutEffect(() => dialog.current?.showModal(), []);
  const submit = async (e: Event) => {
    e.preventDefault();
    setState({ busy: true });
    try {
      const warnings = await action.run(value.trim());
      if (warnings?.length) setState({ warnings });
      else dialog.current?.close();
    } catch (error) {
      setState({ error: message(error) });
    }
  };
  return (
    <dialog ref={dialog} aria-labelledby="dialog-title" onClose={() => (asked.value = undefined)}>
      <form onSubmit={submit}>
        <h2 id="dialog-title">{action.title}</h2>
        {action.field && (
          <label class="field">
            {action.field.label}
            <input
              required
              value={value}
              inputMode={action.field.number ? "numeric" : "text"}
              pattern={action.field.number ? "\\s*\\d+\\s*" : undefined}
              spellcheck={false}
              onInput={(e) => setValue(e.currentTarget.value)}
            />
          </label>
        )}
        <div aria-live="polite">
          {!state.warnings && action.effect(value.trim()).map((text) => <p key={text}>{text}</p>)}
          <Notes notes={state.warnings} />
        </div>
        <Failure text={state.error} />
        <div class="buttons">
          <button type="button" onClick={() => dialog.current?.close()}>
            {state.warnings ? "Close" : "Cancel"}
          </button>
          {!state.warnings && (
            <button type="submit" class="main" disabled={state.busy}>
              {action.verb}
            </button>
          )}
        </div>
      </form>
    </dialog>
  );
}
