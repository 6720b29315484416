// The inputs beside a Compose file: the values of its variables, and registry credentials.

import { Input } from "./confirm";
import type { Credentials, Variable } from "./generated";
import { looksSecret } from "./sensitive";

/** A variable without an entry is unset, which differs from an empty value. */
export type VariableValues = Map<string, string>;

/** Enter submits the form, as in an input element. Shift-Enter adds a line. */
function submitOnEnter(e: KeyboardEvent) {
  if (e.key !== "Enter" || e.shiftKey || e.isComposing) return;
  e.preventDefault();
  (e.currentTarget as HTMLTextAreaElement).form?.requestSubmit();
}

export function VariableInputs(props: { used: Variable[]; values: VariableValues; set: (to: VariableValues) => void }) {
  const set = (name: string, value?: string) => {
    const next = new Map(props.values);
    if (value === undefined) next.delete(name);
    else next.set(name, value);
    props.set(next);
  };
  if (props.used.length === 0) return <span class="quiet">The file uses no variables.</span>;
  return props.used.map(({ Name: name, Default, Required, Secret }) => {
    const value = props.values.get(name);
    return (
      <div key={name}>
        <label class="field">
          <code>{name}</code>
          {/* An input element would drop the line breaks of a key or certificate. */}
          <textarea
            rows={1}
            aria-label={name}
            class={(Secret || looksSecret(name)) && value ? "masked" : ""}
            spellcheck={false}
            autocapitalize="off"
            autocomplete="off"
            placeholder={value === "" ? "empty" : Required ? "required" : Default ? `default: ${Default}` : "not set"}
            value={value ?? ""}
            onInput={(e) => set(name, e.currentTarget.value || undefined)}
            onKeyDown={submitOnEnter}
          />
        </label>
        {!value && !Secret && (
          <label class="quiet">
            <input
              type="checkbox"
              aria-label={`Empty value for ${name}`}
              checked={value === ""}
              onChange={(e) => set(name, e.currentTarget.checked ? "" : undefined)}
            />{" "}
            Empty
          </label>
        )}
      </div>
    );
  });
}

export function CredentialInputs({ list, set }: { list: Credentials[]; set: (to: Credentials[]) => void }) {
  return (
    <>
      {list.map((c, i) => {
        const change = (to: Partial<Credentials>) => set(list.with(i, { ...c, ...to }));
        return (
          <div key={i} class="registry">
            <Input field={{ label: "Registry host" }} value={c.Registry} set={(Registry) => change({ Registry })} />
            <Input field={{ label: "User name" }} value={c.Username} set={(Username) => change({ Username })} />
            <label class="field">
              Password or token
              <input
                type="password"
                required
                autocomplete="new-password"
                value={c.Password}
                onInput={(e) => change({ Password: e.currentTarget.value })}
              />
            </label>
            <button type="button" onClick={() => set(list.toSpliced(i, 1))}>
              Remove registry {i + 1}
            </button>
          </div>
        );
      })}
      <button type="button" onClick={() => set([...list, { Registry: "", Username: "", Password: "" }])}>
        Add registry
      </button>
    </>
  );
}
