// The rules of network policy and the connections that they deny.

import { get, message } from "./api";
import { serviceNamed, session } from "./cluster";
import { type Denied, portOf, traceFor } from "./denials";
import { count, listed } from "./format";
import type { AllowRule, AllowRules, Denial, Denials } from "./generated";
import { useLoad } from "./hooks";
import { link } from "./route";
import { Age, Failure, Notes, ServiceLink, Table } from "./widgets";

/** Each request for the denied connections queries all nodes. */
const refreshMs = 15_000;

export interface Policy {
  rules: AllowRule[];
  /** The denied connections that the current rules still deny, newest first. It is missing if the request failed. */
  refused?: Denial[];
  notes: string[];
}

async function load(service?: string): Promise<Policy> {
  const query = service ? { service } : undefined;
  const { Rules, Notes = [] } = await get<AllowRules>("api/shoal/allow/rules", query).catch((error): AllowRules => {
    if (error.cause === 404) return { Rules: [] }; // the daemon is older than network policy
    throw error;
  });
  const rules = Rules ?? [];
  if (rules.length === 0) return { rules, refused: [], notes: Notes };
  try {
    const response = await get<Denials>("api/shoal/allow/refused", query);
    const refused = (response.Refused ?? []).filter((r) => !r.AllowedNow);
    return { rules, refused, notes: [...new Set([...Notes, ...(response.Notes ?? [])])] };
  } catch (error) {
    return { rules, notes: [...Notes, `Failed to load the denied connections: ${message(error)}`] };
  }
}

/** Loads the policy of one service or of all services, while the calling component is visible. */
export const usePolicy = (service?: string) => useLoad(service ?? "", () => load(service), refreshMs);

const firstDistinct = (items: string[]) => listed([...new Set(items)], 3);

export const policyLink = (service: string) => link(["services", service, "policy"]);

/** Returns the link to the trace of the first connection that can be traced. */
export function traceLink(refused: Denial[]): string | undefined {
  const first = refused.find((r) => traceFor(r, serviceNamed));
  return first && link(["network"], traceFor(first, serviceNamed));
}

export const results: Record<string, string> = { enforce: "denied", watch: "would be denied" };
const directions: Record<string, string> = { from: "inbound", to: "egress" };

/** Describes the rules of one service in a few words, such as "inbound enforced". */
export function summary(rules: AllowRule[]): string[] {
  const modes = Map.groupBy(
    rules.filter((r) => !r.Open),
    (r) => (r.Mode === "watch" ? "watched" : "enforced"),
  );
  return [...modes].map(
    ([mode, all]) => `${[...new Set(all.map((r) => directions[r.Direction]))].join(" and ")} ${mode}`,
  );
}

function Result({ mode }: { mode: string }) {
  return <span class={`badge ${mode === "watch" ? "warn" : "bad"}`}>{results[mode]}</span>;
}

function TraceLink({ of }: { of: Denial[] }) {
  const href = traceLink(of);
  return href ? <a href={href}>Trace</a> : null;
}

const peerName = (r: Denial) => (r.PeerKind === "container" ? `container ${r.Peer}` : r.Peer);

/** Shows the client or the server of connections that have the same service and direction. */
function End({ of, client }: { of: Denial[]; client?: boolean }) {
  const r = of[0] as Denial;
  if (Boolean(client) === (r.Direction === "to")) {
    // A deployer cannot open the service of another stack that has denied a connection.
    return serviceNamed(r.Service) ? <ServiceLink name={r.Service} tab="policy" /> : r.Service;
  }
  if (r.PeerKind === "service" && serviceNamed(r.Peer)) return <ServiceLink name={r.Peer} />;
  return <bdi class="peer">{firstDistinct(of.map(peerName))}</bdi>;
}

/** The tables of the Network screen, with the same data as its graph. */
export function PolicyOverview({ policy, denied }: { policy: Policy; denied: Denied[] }) {
  return (
    <>
      {policy.refused && (
        <>
          <h2>Denied connections</h2>
          <Table
            caption="Denied connections"
            rows={denied}
            id={(d) => d.id}
            none="No denied connections."
            columns={{
              From: (d) => <End of={d.all} client />,
              To: (d) => <End of={d.all} />,
              Ports: (d) => firstDistinct(d.all.map(portOf)),
              Result: (d) => <Result mode={d.newest.Mode} />,
              Attempts: (d) => d.count.toLocaleString("en"),
              "Last seen": (d) => <Age of={d.newest.Last} />,
              Path: (d) => <TraceLink of={d.all} />,
            }}
          />
        </>
      )}
      <h2>Network policy</h2>
      <Table
        caption="Services with a network policy"
        rows={[...Map.groupBy(policy.rules, (r) => r.Service)]}
        id={([name]) => name}
        none=""
        columns={{
          Service: ([name]) => <ServiceLink name={name} tab="policy" />,
          Policy: ([, rules]) => summary(rules).join("; ") || "open",
          Warnings: ([, rules]) => {
            const n = rules.flatMap((r) => r.Entries ?? []).filter((e) => e.Warning).length;
            return n > 0 && <span class="badge warn">{count(n, "warning")}</span>;
          },
        }}
      />
    </>
  );
}

function Entries({ rule }: { rule: AllowRule }) {
  if (!rule.Entries?.length) return <code>none</code>;
  return (
    <ul class="entries">
      {rule.Entries.map((e) => (
        <li key={e.Entry}>
          <code>{e.Entry}</code> {e.Services && <span class="quiet">({firstDistinct(e.Services)})</span>}{" "}
          {e.Warning && <span class="warning">Warning: {e.Warning}</span>}
        </li>
      ))}
    </ul>
  );
}

function scope(r: AllowRule): string {
  if (r.Direction === "to") return "external destinations";
  return r.Network ? `network ${r.Network}${r.Inherited ? " (the network's default)" : ""}` : "published ports";
}

function Fix({ of, rules }: { of: Denial; rules: AllowRule[] }) {
  const entry = of.Entry;
  // A label on the service would replace the network's list instead of extending it.
  const inherited = rules.some((r) => r.Inherited && r.Network === of.Network);
  return entry ? (
    <span class="peer">
      <code>{entry}</code>{" "}
      <span class="quiet">
        to shoal.allow.{of.Direction}
        {inherited && ` of network ${of.Network}`}
      </span>
    </span>
  ) : null;
}

/** The Policy tab of a service. */
export function ServicePolicy({ name }: { name: string }) {
  const { value, error } = usePolicy(name);
  return (
    <>
      <Failure text={error} />
      {value && (
        <Table
          caption="Rules"
          rows={value.rules}
          id={(r) => `${r.Direction} ${r.Network}`}
          none="This service has no network policy. To add a policy, set the label shoal.allow.from or shoal.allow.to."
          columns={{
            Label: (r) => `shoal.allow.${r.Direction}`,
            "Applies to": scope,
            Mode: (r) =>
              r.Open ? (
                <span class="badge">open</span>
              ) : (
                <span class={`badge ${r.Mode === "watch" ? "warn" : "good"}`}>{r.Mode}</span>
              ),
            Allows: (r) => <Entries rule={r} />,
          }}
        />
      )}
      {value?.refused && value.rules.length > 0 && (
        <>
          <h2>Denied connections</h2>
          <Table
            caption="Denied connections"
            rows={value.refused}
            id={(r) => JSON.stringify([r.Direction, r.PeerKind, r.Peer, r.Network, r.Protocol, r.Port, r.Mode])}
            none="No denied connections."
            columns={{
              From: (r) => <End of={[r]} client />,
              To: (r) => <End of={[r]} />,
              Port: portOf,
              Result: (r) => <Result mode={r.Mode} />,
              Attempts: (r) => r.Count.toLocaleString("en"),
              "Last seen": (r) => <Age of={r.Last} />,
              "To allow, add": (r) => <Fix of={r} rules={value.rules} />,
              ...(session.value?.Role !== "deployer" && { Path: (r: Denial) => <TraceLink of={[r]} /> }),
            }}
          />
        </>
      )}
      <Notes notes={value?.notes} />
    </>
  );
}
