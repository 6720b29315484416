// Adapts the advice of a problem, which is written for the CLI, to the web UI.

import type { Problem, Session } from "./generated";

export const adviceWithoutCommand = ({ Advice = "", RemedyAdvice = "" }: Problem) =>
  Advice.slice(0, Advice.length - RemedyAdvice.length).trimEnd();

/** Returns the label and path of each screen that helps with a problem, and that the user may open. */
export function problemLinks(p: Problem, service?: string, user?: Session): [string, string[]][] {
  const has = (...codes: string[]) => codes.some((code) => code === p.Code || code === p.Cause);
  const links = new Map<string, string[]>();
  if (service) {
    const tab = (label: string, name: string) => links.set(label, ["services", service, name]);
    if (p.TaskID || has("failed", "unhealthy")) tab("View logs", "logs");
    if (p.Kind === "certificate") tab("View host names", "hosts");
    if (has("service-policy-watching")) tab("View denied connections", "policy");
  }
  if (p.Kind === "unplaced" || has("no-proxy", "port-in-use-everywhere")) links.set("View nodes", ["cluster"]);
  if (user && user.Role !== "deployer") {
    if (p.Kind === "floating-address") links.set("View floating addresses", ["cluster"]);
    if (p.Kind === "notify") links.set("View notification targets", ["cluster"]);
    if (has("network-policy-watching")) links.set("View denied connections", ["network"]);
    if (has("containers-omitted")) links.set("View all containers", ["containers"]);
    if (has("disk-nearly-full", "volume-unused-copy", "volume-moving")) links.set("View volumes", ["resources"]);
    if (has("disk-nearly-full")) links.set("View images", ["resources", "images"]);
  }
  if (has("secret")) links.set("View secrets", ["secrets"]);
  return [...links];
}
