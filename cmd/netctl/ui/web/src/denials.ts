// Derives traces and graph edges from denied connections. The name of a peer is untrusted, because a compromised task
// chooses the names that it queries.

import type { Denial, ServiceRow } from "./generated";

type FindService = (name: string) => ServiceRow | undefined;

const hasPort = (r: Denial) => Boolean(r.Port) && ["tcp", "udp", "sctp"].includes(r.Protocol ?? "");
const withPort = (host: string, port?: number) => `${host.includes(":") ? `[${host}]` : host}:${port}`;

export function portOf(r: Denial): string {
  if (r.PeerKind === "query") return "DNS query";
  if (hasPort(r)) return `${r.Port}/${r.Protocol}`;
  return /^\d/.test(r.Protocol ?? "") ? `protocol ${r.Protocol}` : (r.Protocol ?? "");
}

/** Returns the published port through which a client connected. An inbound address matches only on such a port. */
function publishedPort(r: Denial, find: FindService) {
  return r.Network
    ? undefined
    : find(r.Service)?.Ports?.find((p) => p.TargetPort === r.Port && p.Protocol === r.Protocol);
}

/** Returns the parameters of the Network screen that trace such a connection, if a trace is possible. */
export function traceFor(r: Denial, find: FindService): Record<string, string> | undefined {
  // A query has no port. Without a port, the trace would explain how to allow pings.
  if (r.PeerKind === "query") return traceFor({ ...r, PeerKind: "name", Protocol: "tcp", Port: 443 }, find);
  if (!hasPort(r) && r.Protocol !== "icmp") return;
  const trace = (from: string, host: string, port?: number) =>
    hasPort(r) ? { from, to: withPort(host, port), protocol: r.Protocol ?? "" } : { from, to: host, protocol: "" };
  if (r.Direction === "to") return r.Entry ? trace(r.Service, r.Peer, r.Port) : undefined;
  if (r.PeerKind === "container" || (r.PeerKind === "service" && find(r.Peer))) return trace(r.Peer, r.Service, r.Port);
  const published = r.PeerKind === "address" && r.Entry && publishedPort(r, find)?.PublishedPort;
  return published ? trace(r.Peer, r.Service, published) : undefined;
}

/** The boxes for peers that are not services. No service name contains a space, and "" is the box of outside clients. */
export const otherClients = "other clients";
export const externalHosts = "external hosts";

/** All denied connections from one box of the graph to another box, in one mode. */
export interface Denied {
  id: string;
  from: string;
  to: string;
  count: number;
  newest: Denial;
  all: Denial[];
}

function ends(r: Denial): [string, string] {
  if (r.Direction === "to") return [r.Service, externalHosts];
  if (r.PeerKind === "service") return [r.Peer, r.Service];
  return [r.PeerKind === "address" && !r.Network ? "" : otherClients, r.Service];
}

/** Merges ports, addresses and names, so that a scan results in one edge. Input and output are sorted newest first. */
export function deniedEdges(refused: Denial[]): Denied[] {
  return [...Map.groupBy(refused, (r) => JSON.stringify([...ends(r), r.Mode]))].map(([id, all]) => {
    const newest = all[0] as Denial;
    const [from, to] = ends(newest);
    return { id, from, to, newest, all, count: all.reduce((n, r) => n + r.Count, 0) };
  });
}
