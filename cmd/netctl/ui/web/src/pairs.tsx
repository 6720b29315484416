// An editor for names and values, such as labels and environment variables.

export type Pair = [name: string, value: string];

/** Returns the pairs with trimmed names and without blank rows. It throws if a name is missing, invalid or repeated. */
export function checkPairs(noun: string, pairs: Pair[]): Pair[] {
  const kept = pairs.map(([name, value]): Pair => [name.trim(), value]).filter(([name, value]) => name || value);
  const names = new Set<string>();
  for (const [name] of kept) {
    if (name === "") throw new Error(`A ${noun} has a value but no name. Enter a name, or remove the row.`);
    if (name.includes("=")) throw new Error(`The ${noun} name ${name} contains "=". Enter the value in its own field.`);
    if (names.has(name)) throw new Error(`The ${noun} ${name} occurs twice. Remove one of the rows.`);
    names.add(name);
  }
  return kept;
}

export function PairsEditor(props: {
  title: string;
  /** What one pair is, such as "label". */
  noun: string;
  pairs: Pair[];
  /** The elements of pairs whose values are not displayed until the user requests them. */
  hidden?: Set<Pair>;
  set: (pairs: Pair[]) => void;
}) {
  const { noun, pairs, set } = props;
  const hidden = pairs.map((pair) => props.hidden?.has(pair));
  const reveal = (row: HTMLElement | null, i: number, copy: Pair) => {
    set(pairs.with(i, copy));
    setTimeout(() => row?.querySelector("textarea")?.focus());
  };
  return (
    <fieldset class="pairs">
      <legend>{props.title}</legend>
      {pairs.map(([name, value], i) => (
        <div key={i}>
          <input
            aria-label={`Name of ${noun} ${i + 1}`}
            placeholder="name"
            spellcheck={false}
            readOnly={hidden[i]}
            value={name}
            onInput={(e) => set(pairs.with(i, [e.currentTarget.value, value]))}
          />
          {/* An input element would drop the line breaks of a value. */}
          {hidden[i] ? (
            <button
              type="button"
              aria-label={`Show value of ${noun} ${name}`}
              onClick={(e) => reveal(e.currentTarget.parentElement, i, [name, value])}
            >
              Show value
            </button>
          ) : (
            <textarea
              aria-label={`Value of ${noun} ${name || i + 1}`}
              placeholder="value"
              rows={1}
              spellcheck={false}
              value={value}
              onInput={(e) => set(pairs.with(i, [name, e.currentTarget.value]))}
            />
          )}
          <button
            type="button"
            aria-label={`Remove ${noun} ${name || i + 1}`}
            onClick={() => set(pairs.toSpliced(i, 1))}
          >
            Remove
          </button>
        </div>
      ))}
      <button type="button" onClick={() => set([...pairs, ["", ""]])}>
        Add {noun}
      </button>
    </fieldset>
  );
}
