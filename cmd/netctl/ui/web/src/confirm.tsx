// Nothing changes the cluster before a dialog has said what will happen.

import { signal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { message } from "./api";
import { session, stale } from "./cluster";
import { Failure, Notes } from "./widgets";

/** An input of a dialog. */
export interface Field {
  label: string;
  initial?: string;
  number?: boolean;
  optional?: boolean;
  secret?: boolean;
  /** The values and labels of a drop-down list. */
  choices?: [string, string][];
}

/** The trimmed value of each field, by its key in Action.fields. */
export type Values = Record<string, string | undefined>;

export interface Action {
  title: string;
  verb: string | ((values: Values) => string);
  fields?: Record<string, Field>;
  /** Further content, below the fields. It keeps its state in signals, which effect and run can read. */
  body?: (values: Values) => ComponentChildren;
  /** Says what will happen, in sentences. */
  effect: (values: Values) => string[];
  /** Makes the change, and returns the warnings of the managers. */
  run: (values: Values) => Promise<string[] | null | undefined>;
}

/** An action that failed before it could ask for confirmation. */
interface Unavailable {
  title: string;
  error: string;
}

const asked = signal<Action | Unavailable | undefined>(undefined);

/** Counts clicks and navigations, so that an action that is slow to prepare cannot replace a later dialog. */
let clicks = 0;

addEventListener("hashchange", () => {
  clicks++;
  asked.value = undefined;
});

export interface ActProps {
  label: string;
  /** The object that the button applies to, for screen readers, if several buttons have the same label. */
  of?: string;
  action: () => Action | Promise<Action>;
  admin?: boolean;
  main?: boolean;
}

export const mayAct = ({ admin }: ActProps) => session.value?.Write && (!admin || session.value.Role === "admin");

/** A button that asks before it acts. It is hidden if the web UI is read-only, and with admin also from deployers. */
export function Act(props: ActProps) {
  if (!mayAct(props)) return null;
  const title = props.of ? `${props.label} ${props.of}` : props.label;
  const ask = async () => {
    const click = ++clicks;
    const prepare = async () => props.action();
    const subject = await prepare().catch((error) => ({ title, error: message(error) }));
    if (click === clicks) asked.value = subject;
  };
  return (
    <button
      type="button"
      class={props.main ? "main" : ""}
      aria-label={props.of && title}
      disabled={stale.value}
      onClick={ask}
    >
      {props.label}
    </button>
  );
}

export function Confirmation() {
  return asked.value ? <Dialog subject={asked.value} /> : null;
}

function Dialog({ subject }: { subject: Action | Unavailable }) {
  const dialog = useRef<HTMLDialogElement>(null);
  useLayoutEffect(() => dialog.current?.showModal(), []);
  const close = () => dialog.current?.close();
  // Closing the dialog would not stop an action that is running.
  const cancel = (e: Event) => dialog.current?.querySelector("form[aria-busy=true]") && e.preventDefault();
  return (
    <dialog ref={dialog} aria-labelledby="dialog-title" onCancel={cancel} onClose={() => (asked.value = undefined)}>
      <h2 id="dialog-title">{subject.title}</h2>
      {"run" in subject ? (
        <Form action={subject} close={close} />
      ) : (
        <Result close={close}>
          <Failure text={subject.error} />
        </Result>
      )}
    </dialog>
  );
}

function Result({ close, children }: { close: () => void; children: ComponentChildren }) {
  const button = useRef<HTMLButtonElement>(null);
  useLayoutEffect(() => button.current?.focus(), []);
  return (
    <>
      {children}
      <div class="buttons">
        <button ref={button} type="button" onClick={close}>
          Close
        </button>
      </div>
    </>
  );
}

function Form({ action, close }: { action: Action; close: () => void }) {
  const fields = Object.entries(action.fields ?? {});
  const [typed, setTyped] = useState<Values>({});
  const [state, setState] = useState<{ busy?: boolean; error?: string; warnings?: string[] }>({});
  const current = (key: string, field: Field) => typed[key] ?? field.initial ?? field.choices?.[0]?.[0] ?? "";
  const values = Object.fromEntries(fields.map(([key, field]) => [key, current(key, field).trim()]));
  const submit = async (e: Event) => {
    e.preventDefault();
    setState({ busy: true });
    try {
      const warnings = await action.run(values);
      if (warnings?.length) setState({ warnings });
      else close();
    } catch (error) {
      setState({ error: message(error) });
    }
  };
  const form = useRef<HTMLFormElement>(null);
  useLayoutEffect(() => {
    if (state.error) form.current?.lastElementChild?.scrollIntoView({ block: "nearest" }); // a tall dialog scrolls
  }, [state]);
  if (state.warnings) {
    return (
      <Result close={close}>
        <div role="alert">
          <Notes notes={state.warnings} />
        </div>
      </Result>
    );
  }
  return (
    <form ref={form} aria-busy={state.busy} onSubmit={submit}>
      {fields.map(([key, field]) => (
        <Input key={key} field={field} value={current(key, field)} set={(to) => setTyped({ ...typed, [key]: to })} />
      ))}
      {action.body?.(values)}
      <div aria-live="polite">
        {action.effect(values).map((text) => (
          <p key={text}>{text}</p>
        ))}
      </div>
      <div class="buttons">
        <button type="button" disabled={state.busy} onClick={close}>
          Cancel
        </button>
        {/* The second click of a double-click must not confirm a warning that the first click has caused. */}
        <button
          type="submit"
          class="main"
          disabled={state.busy || stale.value}
          onClick={(e) => e.detail > 1 && e.preventDefault()}
        >
          {typeof action.verb === "string" ? action.verb : action.verb(values)}
        </button>
      </div>
      <Failure text={state.error} />
    </form>
  );
}

export function Input({ field, value, set }: { field: Field; value: string; set: (value: string) => void }) {
  if (field.choices) {
    return (
      <label class="field">
        {field.label}
        <select value={value} onChange={(e) => set(e.currentTarget.value)}>
          {field.choices.map(([choice, label]) => (
            <option key={choice} value={choice}>
              {label}
            </option>
          ))}
        </select>
      </label>
    );
  }
  return (
    <label class="field">
      {field.label}
      <input
        {...(field.secret ? { type: "password", autocomplete: "new-password" } : { type: "text" })}
        required={!field.optional}
        value={value}
        inputMode={field.number ? "numeric" : "text"}
        pattern={field.number ? "\\s*\\d+\\s*" : undefined}
        spellcheck={false}
        onInput={(e) => set(e.currentTarget.value)}
      />
    </label>
  );
}
