// The paths to and from tunnel nodes, on the Cluster screen and on a node's screen.

import { get } from "./api";
import { nodes, session } from "./cluster";
import { number } from "./format";
import type { TunnelPath, TunnelPaths } from "./generated";
import { useLoad } from "./hooks";
import { link } from "./route";
import { Failure, Notes, Table } from "./widgets";

const refreshMs = 5000;

function pathBadge(p: TunnelPath) {
  if (!p.Up) return <span class="badge bad">down</span>;
  return p.Relay ? <span class="badge">via {p.Relay}</span> : <span class="badge good">direct</span>;
}

export function TunnelTable({ nodeID }: { nodeID?: string }) {
  const wanted = !!session.value && session.value.Role !== "deployer" && nodes.value.some((n) => n.Tunneled);
  const load = async (): Promise<TunnelPaths> => (wanted ? get("api/shoal/tunnels/paths", { cluster: 1 }) : {});
  const { value, error } = useLoad(String(wanted), load, refreshMs);
  if (!wanted) return null;
  return (
    <>
      <h2>Tunnels</h2>
      <Failure text={error} />
      <Table
        caption="Tunnels"
        rows={value?.Paths?.filter((p) => !nodeID || p.NodeID === nodeID || p.PeerID === nodeID) ?? []}
        id={(p) => `${p.NodeID} ${p.PeerID}`}
        none="No tunnel paths are known."
        columns={{
          Node: (p) => <a href={link(["cluster", p.NodeID])}>{p.Node}</a>,
          Peer: (p) => <a href={link(["cluster", p.PeerID])}>{p.Peer}</a>,
          Path: pathBadge,
          Endpoint: (p) => p.Endpoint && (p.Up && !p.Relay ? p.Endpoint : `${p.Endpoint} (no response)`),
          "Round trip": (p) => p.RoundTrip && `${number(p.RoundTrip / 1e6)} ms`,
        }}
      />
      <Notes notes={value?.Notes} />
    </>
  );
}
