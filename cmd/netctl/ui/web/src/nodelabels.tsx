// The labels of a node, and the dialog that edits them.

import { signal } from "@preact/signals";
import { get } from "./api";
import { cluster, sorted } from "./cluster";
import { Act, type Action } from "./confirm";
import type { Service } from "./docker";
import { listed } from "./format";
import type { NodeRow } from "./generated";
import { reload, reloads, useLoad } from "./hooks";
import { changeNode, inspectNode } from "./nodeactions";
import { changedLabels, labelOf, mergeLabels } from "./nodechanges";
import { checkPairs, type Pair, PairsEditor } from "./pairs";
import { Definitions, Failure } from "./widgets";

const pairsOf = (labels?: Record<string, string>) => sorted(Object.entries(labels ?? {}), ([name]) => name);

export function NodeLabels({ row }: { row: NodeRow }) {
  const { value: node, error } = useLoad(String(reloads.value), () => inspectNode(row), 5000);
  const engine = pairsOf(node?.Description.Engine?.Labels);
  return (
    <>
      {node && <Definitions title="Labels" rows={pairsOf(node.Spec.Labels)} />}
      {engine.length > 0 && <Definitions title="Engine labels" rows={engine} />}
      <Failure text={error} />
    </>
  );
}

export const EditLabels = ({ row }: { row: NodeRow }) => <Act admin label="Edit labels" action={() => edit(row)} />;

async function edit(row: NodeRow): Promise<Action> {
  const [node, services] = await Promise.all([inspectNode(row), get<Service[]>("api/services")]);
  const before = new Map(pairsOf(node.Spec.Labels));
  const pairs = signal<Pair[]>(before.size ? [...before] : [["", ""]]);
  // A constraint cannot match surrounding spaces. Values that the user has not edited stay as they are.
  const trimmed = ([name, value]: Pair): Pair => [name.trim(), value === before.get(name) ? value : value.trim()];
  const describe = (name: string, after: Map<string, string>) => {
    const users = services
      .filter((s) => s.Spec.TaskTemplate.Placement?.Constraints?.some((c) => labelOf(c) === name))
      .flatMap((s) => cluster.value.services.get(s.ID)?.Name ?? []);
    const change = `The label ${name} will be ${!after.has(name) ? "removed" : before.has(name) ? "changed" : "added"}.`;
    if (users.length === 0) return change;
    return `${change} The constraints of ${listed(users)} use it, so tasks may start or stop on this node.`;
  };
  return {
    title: `Edit the labels of ${row.Hostname}`,
    verb: "Save",
    body: () => <PairsEditor title="Labels" noun="label" pairs={pairs.value} set={(to) => (pairs.value = to)} />,
    effect: () => {
      const after = new Map(pairs.value.map(trimmed).filter(([name]) => name));
      const changed = changedLabels(before, after);
      return changed.length ? changed.map((name) => describe(name, after)) : ["No labels have changed."];
    },
    run: async () => {
      const after = new Map(checkPairs("label", pairs.value.map(trimmed)));
      await changeNode(row, (spec) => ({
        Labels: Object.fromEntries(mergeLabels(before, after, new Map(pairsOf(spec.Labels)))),
      }));
      reload();
      return [];
    },
  };
}
