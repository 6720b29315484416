// The dialog that shows the command for adding a node. The browser receives a token only when the admin requests it.

import { useState } from "preact/hooks";
import { get, path } from "./api";
import { nodes } from "./cluster";
import type { Action } from "./confirm";
import type { JoinResponse } from "./generated";
import { useLoad } from "./hooks";
import { quorum } from "./nodechanges";
import { Failure } from "./widgets";

const command = async (role: string) => (await get<JoinResponse>(path("ui", "join", role))).Command;

function Command({ role }: { role: string }) {
  const [shown, setShown] = useState(false);
  const { value, error } = useLoad(String(shown), async () => (shown ? command(role) : undefined));
  return (
    <>
      <p>Install Shoal on the new machine, and run this command there as root:</p>
      <pre>{value ?? "netctl swarm join --token •••••••• …"}</pre>
      <button type="button" onClick={() => setShown(!shown)}>
        {shown ? "Hide token" : "Show token"}
      </button>
      <Failure text={error} />
    </>
  );
}

async function copy(role: string): Promise<string[]> {
  const text = command(role).then((line) => new Blob([line], { type: "text/plain" }));
  try {
    // Safari allows the write only during the click, so the clipboard receives a promise.
    await navigator.clipboard.write([new ClipboardItem({ "text/plain": text })]);
  } catch {
    await text;
    throw new Error("The browser denied access to the clipboard. Click Show token, and copy the command.");
  }
  return ["The command is in the clipboard. It contains the token."];
}

export function addNode(): Action {
  const choices: [string, string][] = [
    ["worker", "Worker"],
    ["manager", "Manager"],
  ];
  const managers = nodes.value.filter((n) => n.Role === "manager").length;
  return {
    title: "Add a node",
    verb: "Copy command",
    fields: { role: { label: "Role", choices } },
    body: ({ role = "" }) => <Command key={role} role={role} />,
    effect: ({ role }) =>
      role === "manager"
        ? ["Anyone with this token can control the cluster.", ...quorum(managers + 1)]
        : ["Anyone with this token can add a node that receives tasks and their secrets."],
    run: ({ role = "" }) => copy(role),
  };
}
