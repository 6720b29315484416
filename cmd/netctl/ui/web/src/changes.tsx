// The preview of a change, line by line.

import { useState } from "preact/hooks";
import type { Plan } from "./generated";
import { hideSecrets } from "./sensitive";
import { Notes } from "./widgets";

const effects: Record<string, string[]> = {
  create: ["good", "will be created"],
  update: ["warn", "will be updated"],
  keep: ["", "unchanged"],
  leave: ["", "not in the file, will be kept"],
};

export function Changes({ plan }: { plan: Plan }) {
  const [revealed, setRevealed] = useState(false);
  const hidden = hideSecrets(plan);
  return (
    <>
      {(revealed ? plan : hidden).Changes?.map((c) => (
        <section key={`${c.Kind} ${c.Name}`} class="change">
          <h3>
            {c.Kind} {c.Name} <span class={`badge ${effects[c.Action]?.[0]}`}>{effects[c.Action]?.[1]}</span>{" "}
            {c.Restarts && <span class="badge warn">tasks will be replaced</span>}
          </h3>
          {c.Lines?.some((line) => line.Op !== " ") && (
            <pre class="diff">
              {c.Lines.map((line, i) => {
                const Tag = line.Op === "+" ? "ins" : line.Op === "-" ? "del" : "span";
                return <Tag key={`${i} ${line.Op}`}>{`${line.Op} ${line.Text}\n`}</Tag>;
              })}
            </pre>
          )}
        </section>
      ))}
      {hidden.Changes?.some((c) => c.Lines?.some((line) => line.Text.endsWith("(hidden)"))) && (
        <label>
          <input type="checkbox" checked={revealed} onChange={() => setRevealed(!revealed)} /> Show hidden values
        </label>
      )}
      <Notes notes={plan.Notes} />
    </>
  );
}
