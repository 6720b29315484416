// Unit tests of src/denials.ts. "build check" runs them.

import assert from "node:assert/strict";
import { portOf, traceFor } from "../src/denials";
import { listed } from "../src/format";
import type { Denial, ServiceRow } from "../src/generated";

const services: Partial<ServiceRow>[] = [
  {
    Name: "shop_db",
    Stack: "shop",
    Ports: [{ Protocol: "tcp", TargetPort: 80, PublishedPort: 8080, PublishMode: "ingress" }],
  },
  { Name: "shop_api", Stack: "shop" },
  { Name: "blog_web", Stack: "blog" },
];
const find = (name: string) => services.find((s) => s.Name === name) as ServiceRow | undefined;

const base: Denial = {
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
  First: "",
  Last: "",
  Entry: "api:80",
};
const client = { PeerKind: "address", Network: undefined } as const;
const egress = { Direction: "to", Network: undefined } as const;
const query = { ...egress, PeerKind: "query", Protocol: undefined, Port: undefined } as const;

// Each case has the difference from base, and the source, destination and protocol of the trace.
const cases: [Partial<Denial>, string][] = [
  [{}, "shop_api shop_db:80 tcp"],
  [{ Protocol: "udp" }, "shop_api shop_db:80 udp"],
  [{ Protocol: "icmp", Port: undefined }, "shop_api shop_db"],
  [{ Protocol: "47", Port: undefined }, ""],
  [{ Peer: "blog_web" }, "blog_web shop_db:80 tcp"],
  [{ Peer: "removed" }, ""],
  [{ PeerKind: "container", Peer: "debug" }, "debug shop_db:80 tcp"],
  [{ PeerKind: "address", Peer: "10.0.1.9" }, ""],
  [{ ...client, Peer: "203.0.113.9" }, "203.0.113.9 shop_db:8080 tcp"],
  [{ ...client, Peer: "169.254.64.1", Entry: undefined }, ""],
  [{ ...client, Peer: "2001:db8::9", Port: 81 }, ""],
  [{ ...egress, PeerKind: "address", Peer: "2001:db8::9" }, "shop_db [2001:db8::9]:80 tcp"],
  [{ ...egress, PeerKind: "name", Peer: "example.com" }, "shop_db example.com:80 tcp"],
  [{ ...query, Peer: "example.com" }, "shop_db example.com:443 tcp"],
  [{ ...query, Peer: "https://example.com", Entry: undefined }, ""],
];

for (const [difference, trace] of cases) {
  const traced = Object.values(traceFor({ ...base, ...difference }, find) ?? {}).join(" ");
  assert.deepEqual([difference, traced.trim()], [difference, trace]);
}

assert.equal(portOf({ ...base, Protocol: "47", Port: undefined }), "protocol 47");
assert.equal(listed(["a", "b", "c"], 3), "a, b, c");
assert.equal(listed(["a", "b", "c", "d", "e"], 3), "a, b, c and 2 more");
