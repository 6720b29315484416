// The two choices for a task that has started on a new volume while another node has an older copy.

import { call } from "./api";
import { hostname } from "./cluster";
import type { Action } from "./confirm";
import type { NodeRow, Problem, VolumeMoveStatus } from "./generated";

export async function switchToOlderCopy(p: Problem, older: NodeRow): Promise<Action> {
  const query = { name: p.Volume ?? "", from: p.CurrentNodeID ?? "", node: older.ID, "no-copy": 1 };
  const send = (more = {}) => call<VolumeMoveStatus>("POST", "api/shoal/volumes/moves", { ...query, ...more });
  const volumes = (await send({ "dry-run": 1 })).Volumes?.join(", ");
  const current = hostname(p.CurrentNodeID);
  const available = older.State === "ready" && older.Availability === "active";
  return {
    title: `Switch to the copy of ${p.Volume} on ${older.Hostname}`,
    verb: "Switch",
    effect: () => [
      `The tasks that use ${volumes} will stop on ${current}, and start on ${older.Hostname} with the older data. They will stay bound to that node.`,
      ...(available ? [] : [`The tasks will wait until ${older.Hostname} is up and active.`]),
      `No data is deleted or merged. What the tasks have written since they started on ${current} stays there.`,
    ],
    run: async () => {
      await send();
      return [];
    },
  };
}

export function keepNewCopy(p: Problem, older: NodeRow): Action {
  return {
    title: `Keep the new copy of ${p.Volume}`,
    verb: "Keep the new copy",
    effect: () => [
      `The tasks will keep running on ${hostname(p.CurrentNodeID)}, and the older copy on ${older.Hostname} will be released.`,
      "No data is deleted.",
    ],
    run: async () => {
      await call("POST", "api/shoal/volumes/release", { name: p.Volume ?? "", from: older.ID });
      return [];
    },
  };
}
