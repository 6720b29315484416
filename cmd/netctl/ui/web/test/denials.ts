// Unit tests of src/denials.ts. "build check" runs them.

import assert from "node:assert/strict";
import { abridge, entryFor, portOf, traceFor } from "../src/denials";
import type { Refusal, ServiceRow } from "../src/types";

const services: Partial<ServiceRow>[] = [
  {
    Name: "shop_db",
    Stack: "shop",
    Ports: [{ Protocol: "tcp", TargetPort: 80, PublishedPort: 8080, PublishMode: "ingress" }],
  },
  { Name: "shop_api", Stack: "shop" },
  { Name: "shop_any", Stack: "shop" },
  { Name: "blog_web", Stack: "blog" },
  { Name: "renamed", Stack: "blog" },
  { Name: "any" },
];
const find = (name: string) => services.find((s) => s.Name === name) as ServiceRow | undefined;

const base: Refusal = {
  Service: "shop_db",
  Stack: "shop",
  Direction: "from",
  PeerKind: "service",
  Peer: "shop_api",
  Network: "shop_default",
  Protocol: "tcp",
  Port: 80,
  Mode: "enforce",
  Count: 1,
  Last: "",
};
const client = { PeerKind: "address", Network: undefined } as const;
const egress = { Direction: "to", Network: undefined } as const;
const query = { ...egress, PeerKind: "query", Protocol: undefined, Port: undefined } as const;

// Each case has the difference from base, the entry, and the source, destination and protocol of the trace.
const cases: [Partial<Refusal>, string, string][] = [
  [{}, "api:80", "shop_api shop_db:80 tcp"],
  [{ Protocol: "udp" }, "api:80/udp", "shop_api shop_db:80 udp"],
  [{ Protocol: "icmp", Port: undefined }, "api", "shop_api shop_db"],
  [{ Protocol: "47", Port: undefined }, "api", ""],
  [{ Peer: "blog_web" }, "blog/web:80", "blog_web shop_db:80 tcp"],
  [{ Peer: "renamed" }, "renamed:80", "renamed shop_db:80 tcp"],
  [{ Peer: "removed" }, "removed:80", ""],
  [{ Peer: "shop_any" }, "shop/any:80", "shop_any shop_db:80 tcp"],
  [{ Peer: "any" }, "", "any shop_db:80 tcp"],
  [{ PeerKind: "container", Peer: "debug" }, "containers:80", "debug shop_db:80 tcp"],
  [{ PeerKind: "address", Peer: "10.0.1.9" }, "", ""],
  [{ ...client, Peer: "203.0.113.9" }, "203.0.113.9:80", "203.0.113.9 shop_db:8080 tcp"],
  [{ ...client, Peer: "2001:db8::9", Port: 81 }, "", ""],
  [{ ...egress, PeerKind: "address", Peer: "2001:db8::9" }, "[2001:db8::9]:80", "shop_db [2001:db8::9]:80 tcp"],
  [{ ...egress, PeerKind: "name", Peer: "example.com" }, "example.com:80", "shop_db example.com:80 tcp"],
  [{ ...query, Peer: "example.com" }, "example.com", "shop_db example.com:443 tcp"],
  [{ ...query, Peer: "any" }, "", ""],
  [{ ...query, Peer: "203.0.113.9" }, "", ""],
  [{ ...query, Peer: "*.example.com" }, "", ""],
  [{ ...query, Peer: "example.com,any,example.org" }, "", ""],
  [{ ...query, Peer: "https://example.com" }, "", ""],
];

for (const [difference, entry, trace] of cases) {
  const r = { ...base, ...difference };
  const traced = Object.values(traceFor(r, find) ?? {}).join(" ");
  assert.deepEqual([difference, entryFor(r, find), traced.trim()], [difference, entry, trace]);
}

assert.equal(portOf({ ...base, Protocol: "47", Port: undefined }), "protocol 47");
assert.equal(abridge(["a", "a", "b", "c"]), "a, b, c");
assert.equal(abridge(["a", "b", "c", "d", "e"]), "a, b, c and 2 more");
