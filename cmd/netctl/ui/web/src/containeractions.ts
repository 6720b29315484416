// The changes that a user can make to a standalone container, and their effects.

import { call, get, path } from "./api";
import type { Action } from "./confirm";
import type { Container, ContainerRow } from "./generated";
import { reload } from "./hooks";
import { leaveAfter, link } from "./route";

/** Identifies a container. The problems of a single host have no NodeID. */
export interface ContainerRef {
  NodeID?: string;
  ID: string;
}

const nodeOf = (c: ContainerRef) => c.NodeID || "local";

export const containerLink = (c: ContainerRef) => link(["containers", nodeOf(c), c.ID]);
export const containerPath = (c: ContainerRef, ...parts: string[]) =>
  path("api", "shoal", "nodes", nodeOf(c), "containers", c.ID, ...parts);
export const loadContainer = (c: ContainerRef) => get<Container>(path("ui", "containers", nodeOf(c), c.ID));

const notModified = 304;

async function post(c: Container, operation: string): Promise<undefined> {
  try {
    await call("POST", containerPath(c, operation));
  } catch (error) {
    if ((error as Error).cause !== notModified) throw error;
  } finally {
    reload();
  }
}

export const isActive = (c: ContainerRow) => c.State !== "created" && c.State !== "exited";

export const startContainer = (c: Container): Action => ({
  title: `Start ${c.Name}`,
  verb: "Start",
  effect: () => ["The container will start with its existing files and settings."],
  run: () => post(c, "start"),
});

const stopping = "The container receives its stop signal, and is killed if it does not exit in time.";

export const restartContainer = (c: Container): Action => ({
  title: `Restart ${c.Name}`,
  verb: "Restart",
  effect: () => [stopping, "It then starts again with the same image and settings."],
  run: () => post(c, "restart"),
});

export const stopContainer = (c: Container): Action => ({
  title: `Stop ${c.Name}`,
  verb: "Stop",
  effect: () => [
    stopping,
    c.AutoRemove
      ? "It was created with --rm, so it will be removed with its logs and anonymous volumes. This cannot be undone."
      : `It stays stopped until you start it${c.RestartPolicy === "always" ? ", or until shoald restarts" : ""}.`,
  ],
  run: () => post(c, "stop"),
});

export const removeContainer = (c: Container): Action => ({
  title: `Remove ${c.Name}`,
  verb: "Remove",
  effect: () => [
    ...(isActive(c) ? ["The container will be killed."] : []),
    `Its files and logs will be deleted. ${c.AutoRemove ? "Named volumes" : "Volumes"} are kept.`,
    "This cannot be undone.",
  ],
  // Without force, the node rejects the request if the container has started since the dialog was opened.
  run: () => leaveAfter(call("DELETE", containerPath(c), { force: Number(isActive(c)) }), "containers"),
});
