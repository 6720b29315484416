package plan

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/overlay/selftest"
	"shoal/overlay/vxlan"
)

// probePrefix contains the nodes' addresses on the probe network.
var probePrefix = netip.MustParsePrefix("169.254.192.0/18")

// probeAddr returns the probe address of the node with the given number.
func probeAddr(number uint32) netip.Prefix {
	b := probePrefix.Addr().As4()
	host := uint32(b[2])<<8 + uint32(b[3]) + number
	b[2], b[3] = byte(host>>8), byte(host)
	return netip.PrefixFrom(netip.AddrFrom4(b), probePrefix.Bits())
}

// ProbeNamespace returns the path of the probe network's namespace.
func (s Self) ProbeNamespace() string { return s.NamespacePath(api.ProbeNetwork) }

// probe returns the probe network with the nodes that the managers list as peers. ok is false if there are no others.
func (c *compiler) probe() (n vxlan.Network, ok bool) {
	self := c.in.Self
	if !self.Probes || self.Number == 0 {
		return n, false
	}
	own := probeAddr(self.Number)
	n = vxlan.Network{
		ID: api.ProbeNetwork, Namespace: self.ProbeNamespace(), VNI: api.ProbeVNI, Local: self.LocalVTEP(),
		Port: self.Ports.DataPath,
		MTU:  self.OverlayMTU(), Addrs: []netip.Prefix{own}, MAC: MAC(own.Addr()),
		SoftwareChecksums: self.SoftwareChecksums,
	}
	for _, node := range c.in.Nodes {
		if node.ID == self.ID || node.Number == 0 || !node.DataPathAddr.IsValid() {
			continue
		}
		addr := probeAddr(node.Number).Addr()
		n.Peers = append(n.Peers,
			&vxlan.Peer{Addrs: []netip.Addr{addr}, MAC: MAC(addr), VTEP: node.DataPathAddr.Unmap()})
	}
	slices.SortFunc(n.Peers, func(a, b *vxlan.Peer) int { return cmp.Compare(a.MAC, b.MAC) })
	return n, len(n.Peers) > 0
}

// ProbeTargets returns the peers that this node tests: the listed nodes that are neither down nor silent.
func ProbeTargets(self Self, nodes []*api.Node, silent func(nodeID string) bool) selftest.Targets {
	t := selftest.Targets{
		Namespace: self.ProbeNamespace(), Addr: probeAddr(self.Number).Addr(), MTU: self.OverlayMTU(),
		Overhead: self.MTU - self.OverlayMTU(), TunnelMTU: self.TunnelMTU,
		VTEP: self.VTEP.Unmap(), Port: self.Ports.DataPath, SoftwareChecksums: self.SoftwareChecksums,
	}
	for _, n := range nodes {
		away := n.ID == self.ID || n.Status.State == swarm.NodeStateDown || silent != nil && silent(n.ID)
		// Before the tunnel is configured, a probe could leave the host unencrypted.
		unprotected := self.tunnelsTo(n) && self.TunnelMTU == 0
		if !away && !unprotected && n.Number != 0 && n.DataPathAddr.IsValid() {
			t.Peers = append(t.Peers, selftest.Peer{ID: n.ID, Name: cmp.Or(n.Description.Hostname, n.ID),
				Addr: probeAddr(n.Number).Addr(), VTEP: n.DataPathAddr.Unmap(), Tunneled: self.tunnelsTo(n)})
		}
	}
	return t
}

// ProbeTarget returns the address of a node on the probe network. ok is false unless the node's kernel has an entry for
// this node, which requires that this node joined before the other node went down.
func ProbeTarget(self Self, nodes []*api.Node, nodeID string) (addr netip.Addr, ok bool) {
	var own, peer *api.Node
	for _, n := range nodes {
		switch n.ID {
		case self.ID:
			own = n
		case nodeID:
			peer = n
		}
	}
	if !self.Probes || own == nil || peer == nil || peer.Number == 0 || !peer.DataPathAddr.IsValid() ||
		self.tunnelsTo(peer) && self.TunnelMTU == 0 ||
		peer.Status.State == swarm.NodeStateDown && own.CreatedAt.After(peer.DownSince) {
		return addr, false
	}
	return probeAddr(peer.Number).Addr(), true
}
