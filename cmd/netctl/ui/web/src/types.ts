// The answers of Shoal's own routes, as docs/reference/json.md lists them. Times are RFC 3339. A field that is empty may
// be left out.

/** One line of GET /shoal/overview?follow=1. The first has Full and every row, later ones the rows that have changed. */
export interface Overview {
  Full?: boolean;
  Nodes?: NodeRow[];
  Services?: ServiceRow[];
  Tasks?: TaskRow[];
  Problems?: Problem[];
  /** The ids of the rows, of any kind, that are gone. */
  Removed?: string[];
  /** Set if the overview covers only one host, because that host is not a manager. */
  Host?: Host;
}

/** A worker, or a host that is not in a swarm. */
export interface Host {
  Hostname: string;
  Worker?: boolean;
}

export interface NodeRow {
  ID: string;
  Hostname: string;
  Addr?: string;
  Role: "manager" | "worker";
  Leader?: boolean;
  State: "ready" | "down" | "unknown" | "disconnected";
  Availability: "active" | "pause" | "drain";
  Busy?: boolean;
  NanoCPUs?: number;
  MemoryBytes?: number;
}

export interface ServiceRow {
  ID: string;
  Name: string;
  Stack?: string;
  Image: string;
  Mode: "replicated" | "global" | "replicated-job" | "global-job";
  Running?: number;
  Desired?: number;
  Completed?: number;
  /** The index of the service's version: when it changes, GET /services/ID has news. */
  Version: number;
  Ports?: { Protocol: string; TargetPort: number; PublishedPort?: number; PublishMode: "ingress" | "host" }[];
  /** The host names, each with its optional path, at which the HTTP proxy serves the service. */
  Hosts?: string[];
  /** The label shoal.scale, and why the service has scaled last. */
  Scale?: string;
  ScaleReason?: string;
  Update?: { State: string; Message?: string; StartedAt?: string };
}

export interface TaskRow {
  ID: string;
  /** As docker service ps shows it: web.3, or for a global service web.NODEID. */
  Name: string;
  ServiceID: string;
  NodeID?: string;
  ContainerID?: string;
  Image: string;
  State: string;
  DesiredState: string;
  /** When it came to its state. */
  Since: string;
  /** The column ERROR of docker service ps. */
  Err?: string;
  /** Set if it is of an earlier version of its service, and an update would replace it. */
  Outdated?: boolean;
  /** Set if a drain would start its successor before it stops. */
  StartsFirst?: boolean;
}

/** Something that is not as declared. */
export interface Problem {
  ID: string;
  /** An error needs somebody; a notice passes by itself, or has passed. */
  Severity: "error" | "notice";
  Kind:
    | "unplaced"
    | "crashing"
    | "container"
    | "unreachable"
    | "certificate"
    | "addresses"
    | "floating-address"
    | "volume"
    | "waiting"
    | "update-paused"
    | "scaling"
    | "node-down"
    | "node"
    | "drain"
    | "managers"
    | "policy";
  /** What is wrong, in one short sentence; why, as the cluster knows it; what a person can do. */
  Title: string;
  Reason?: string;
  Advice?: string;
  Since?: string;
  ServiceID?: string;
  NodeID?: string;
  /** The task whose last lines of output tell more. */
  TaskID?: string;
  /** The standalone container that the problem is about. */
  ContainerID?: string;
  /** The one step that mends it, if there is one. */
  Remedy?: "rollback" | "restart" | "activate" | "drain-now" | "remove-node" | "switch-volume";
  /** The copy that "switch-volume" replaces with the copy on NodeID. */
  Volume?: string;
  CurrentNodeID?: string;
}

/** GET /shoal/usage?cluster=1: the last sample of every node and task. */
export interface Usage {
  Nodes?: {
    NodeID: string;
    CPUPercent?: number;
    MemoryPercent?: number;
    DiskPercent?: number;
    /** How many changes of its kernel by somebody else the node has undone in ten minutes, and when the last. */
    Repairs?: number;
    LastRepair?: string;
  }[];
  Tasks?: { TaskID: string; ServiceID: string; NanoCPUs?: number; MemoryBytes?: number }[];
  /** What could not be read. */
  Notes?: string[];
}

/** GET /shoal/usage/SERVICE: the sums over the service's tasks on all nodes, for the last hour, the oldest first. */
export interface History {
  Points?: {
    At: string;
    Tasks?: number;
    NanoCPUs?: number;
    MemoryBytes?: number;
    /** Open TCP connections, and those that the tasks have accepted in a second. */
    Connections?: number;
    AcceptedPerSecond?: number;
    BytesInPerSecond?: number;
    BytesOutPerSecond?: number;
    /** The requests through the HTTP proxies: all requests, and the requests with status 4xx and 5xx. */
    RequestsPerSecond?: number;
    ClientErrorsPerSecond?: number;
    ServerErrorsPerSecond?: number;
    /** The sum of the requests' latencies in seconds, per second. Divide it by RequestsPerSecond for the mean. */
    LatencyPerSecond?: number;
  }[];
  Notes?: string[];
}

/** GET /shoal/talks?cluster=1: who talks to whom. Totals only rise, so two answers give rates. */
export interface Talks {
  At: string;
  Talks?: {
    /** The client's service, "" for clients outside the cluster. To is a service. */
    From?: string;
    To: string;
    Via: string;
    /** What netctl trace takes for one such connection, such as web.3 and db:5432. */
    TraceFrom: string;
    TraceTo: string;
    TraceProtocol?: string;
    Open?: number;
    /** Connections that have got no answer, or were refused. */
    Failed?: number;
    Total: { Connections?: number; BytesIn?: number; BytesOut?: number };
  }[];
  Notes?: string[];
}

/** One entry of GET /shoal/http. */
export interface HTTPRoute {
  Host: string;
  Path?: string;
  Service: string;
  /** The port of the tasks. A redirect has no port. */
  Port?: number;
  RedirectTo?: string;
  /** The service's share of the route's requests. */
  Percent: number;
  /** The value of the label shoal.http.tls that applies to the host name. */
  TLS: string;
  /** The expiry of the certificate, if one exists. */
  NotAfter?: string;
  /** The reason why the last attempt to obtain a certificate failed. */
  Error?: string;
}

export type AllowMode = "enforce" | "watch";

/** GET /shoal/allow/rules. */
export interface AllowRules {
  Rules?: AllowRule[];
  Notes?: string[];
}

/** The effective list of one service in one direction, on one network. */
export interface AllowRule {
  Service: string;
  Direction: "from" | "to";
  /** The overlay network of the clients. It is missing for published ports and for the direction "to". */
  Network?: string;
  Mode: AllowMode;
  /** Set if the list is the network's default. */
  Inherited?: boolean;
  /** Set if the published ports accept all clients. */
  Open?: boolean;
  /** Services are the services that the entry selects now. Warning says why the entry allows nothing. */
  Entries?: { Entry: string; Services?: string[]; Warning?: string }[];
}

/** GET /shoal/allow/refused, newest first. */
export interface Refusals {
  Refused?: Refusal[];
  Notes?: string[];
}

/** The denied attempts between a service and one peer. */
export interface Refusal {
  /** The service whose policy decided. It is the server for the direction "from", and the client for "to". */
  Service: string;
  Stack?: string;
  Direction: "from" | "to";
  PeerKind: "service" | "container" | "address" | "name" | "query";
  Peer: string;
  Network?: string;
  /** tcp, udp, sctp, icmp or a protocol number. A DNS query has no protocol. */
  Protocol?: string;
  Port?: number;
  Mode: AllowMode;
  Count: number;
  Last: string;
  /** Set if the current labels allow such connections. */
  AllowedNow?: boolean;
  /** The entry that would allow such connections, if an entry can select only this peer. */
  Entry?: string;
}

/** GET /shoal/trace. */
export interface Trace {
  Name?: string;
  /** The steps of a request through the HTTP proxy, if the destination is a URL. */
  Checks?: { Step: string; Failed?: boolean; Detail: string }[];
  Paths?: {
    Hops?: { Where: string; Table: string; Rule: string; Result: string }[];
    Verdict: string;
    Reason?: string;
    At?: string;
  }[];
  Notes?: string[];
}

/** GET /ui/session. */
export interface Session {
  /** Set if the page was started with --write, and the user's role may change something. */
  Write?: boolean;
  User: string;
  Role: "reader" | "deployer" | "admin";
  /** The stacks of a deployer. */
  Stacks?: string[];
}

/** POST /ui/stacks/NAME/plan with {File}: what a deployment would change. */
export interface Plan {
  Changes?: {
    Kind: "service" | "network" | "secret" | "config";
    Name: string;
    Action: "create" | "update" | "keep" | "leave";
    /** Set if the update replaces the service's tasks. */
    Restarts?: boolean;
    /** The object in the form of a Compose file. Op is "+", "-" or " ". */
    Lines?: { Op: string; Text: string }[];
  }[];
  Notes?: string[];
}

/** GET /ui/stacks/NAME/file and GET /ui/services/ID/file. */
export interface ComposeFile {
  File: string;
  Notes?: string[];
}

/** GET /shoal/addresses. */
export interface Addresses {
  Addresses: Address[];
  Notes?: string[];
}

/** A floating address. Nodes are named by their host names. */
export interface Address {
  ID: string;
  Name: string;
  Addrs: string[];
  /** Empty if no node holds the address. */
  Holder: string;
  HolderID?: string;
  OtherHolders?: string[];
  Conflict?: string;
  MovingTo?: string;
  Candidates?: { Node: string; Degraded?: string }[];
  /** Nodes contains the first names of Count nodes. */
  Ineligible?: { Reason: string; Nodes: string[]; Count: number }[];
  Services?: string[];
}
