package selftest

import (
	"fmt"
	"net/netip"
)

// messagesMax bounds the number of peers in the messages.
const messagesMax = 16

// Findings contains the self-test's messages for users, by subject.
type Findings struct {
	Paths, Checksums, DirectReturn []string
	// PathPeers contains the VTEP for each message in Paths, except for a final summary.
	PathPeers []netip.Addr
}

func (t Targets) findings(ways []PathStatus) (f Findings) {
	for _, w := range ways {
		if w.Problem != "" {
			f.Paths = append(f.Paths, fmt.Sprintf("data path to node %s (%s): %s", w.Name, w.VTEP, w.Problem))
			f.PathPeers = append(f.PathPeers, w.VTEP)
		}
	}
	if more := len(f.Paths) - messagesMax; more > 0 {
		f.Paths = append(f.Paths[:messagesMax], fmt.Sprintf("data path: problems with %d more nodes", more))
		f.PathPeers = f.PathPeers[:messagesMax]
	}
	if t.SoftwareChecksums {
		f.Checksums = []string{"data path: this node's NIC corrupts the checksums of tunneled packets, so Shoal now " +
			"computes them in software. Update the NIC driver or firmware, or try \"ethtool -K INTERFACE " +
			"tx-udp_tnl-segmentation off tx-udp_tnl-csum-segmentation off\""}
	}
	f.DirectReturn = t.directMessages(ways)
	return f
}

// problem describes the problem of one path and how to fix it, "" if there is none.
func (t Targets) problem(peer Peer, p Path) string {
	switch {
	case t.healthy(peer, p):
	case peer.Tunneled && !p.Answers:
		return fmt.Sprintf("no reply through the tunnel: check the path with \"netctl tunnels\", and that no firewall "+
			"rule denies UDP port %d on the tunnel interface", t.Port)
	case peer.Tunneled:
		return fmt.Sprintf("packets larger than %[1]d bytes are lost in the tunnel, but its MTU is %[2]d: run "+
			"\"netctl swarm update --tunnel-mtu %[1]d\"", p.MTU+t.Overhead, t.TunnelMTU)
	case !p.Answers && t.DroppedBy != "":
		return fmt.Sprintf("no reply, because the firewall of this node drops UDP port %d (%s): allow this port",
			t.Port, t.DroppedBy)
	case !p.Answers:
		return fmt.Sprintf(
			"no reply: allow UDP port %d between the nodes, in both directions and without NAT",
			t.Port)
	case !p.ChecksumOffloadWorks && t.SoftwareChecksums:
		return "packets with a checksum are lost even with checksum offload disabled: a device between the nodes is " +
			"modifying them"
	case !p.ChecksumOffloadWorks:
		return "packets are lost when their checksum is offloaded to the NIC"
	case p.MTU < t.MTU:
		return fmt.Sprintf(
			"packets larger than %d bytes are lost, but this node's interface MTU is %d: raise the path MTU to %d, "+
				"lower the MTU of the nodes' interfaces to %d, or create networks with --opt "+
				"com.docker.network.driver.mtu=%d",
			p.MTU+t.Overhead,
			t.MTU+t.Overhead,
			t.MTU+t.Overhead,
			p.MTU+t.Overhead,
			p.MTU,
		)
	}
	return ""
}

// mtuTo returns the size in bytes of the packets that must reach a peer.
func (t Targets) mtuTo(peer Peer) int {
	if peer.Tunneled && t.TunnelMTU != 0 {
		return min(t.MTU, t.TunnelMTU-t.Overhead)
	}
	return t.MTU
}

// healthy reports whether a path has no problem.
func (t Targets) healthy(peer Peer, p Path) bool {
	return p.Answers && p.ChecksumOffloadWorks && p.MTU >= t.mtuTo(peer)
}
