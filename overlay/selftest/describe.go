package selftest

import "fmt"

// messagesMax bounds the number of peers in the messages.
const messagesMax = 16

// messages describes the problem of each path and how to fix it.
func (t Targets) messages(ways []PathStatus) (out []string) {
	for _, w := range ways {
		if w.Problem != "" {
			out = append(out, fmt.Sprintf("data path to node %s (%s): %s", w.Name, w.VTEP, w.Problem))
		}
	}
	if more := len(out) - messagesMax; more > 0 {
		out = append(out[:messagesMax], fmt.Sprintf("data path: problems with %d more nodes", more))
	}
	if t.SoftwareChecksums {
		out = append(
			out,
			"data path: this node's network card spoils the checksums of tunnelled packets, so the kernel fills them "+
				"in since; "+
				"a newer driver or firmware, or \"ethtool -K INTERFACE tx-udp_tnl-segmentation off "+
				"tx-udp_tnl-csum-segmentation off\", may help",
		)
	}
	return out
}

// problem describes the problem of one path and how to fix it, "" if there is none.
func (t Targets) problem(p Path) string {
	switch {
	case !p.Answers && t.DroppedBy != "":
		return fmt.Sprintf("nothing comes back, because the firewall of this node drops UDP port %d: %s; let it pass",
			t.Port, t.DroppedBy)
	case !p.Answers:
		return fmt.Sprintf(
			"nothing comes back; let UDP port %d pass between the nodes, both ways and without address translation",
			t.Port)
	case !p.ChecksumOffloadWorks && t.SoftwareChecksums:
		return "packets with a checksum do not arrive although the kernel fills it in; something on the way " +
			"changes them"
	case !p.ChecksumOffloadWorks:
		return "packets whose checksum is left to the network card do not arrive"
	case p.MTU < t.MTU:
		return fmt.Sprintf(
			"packets of more than %d bytes get lost on the way, and this node's interface sends %d; let the path "+
				"carry %d, "+
				"set the MTU of the nodes' interfaces to %d, or create networks with --opt "+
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

// healthy reports whether a path has no problem.
func (t Targets) healthy(p Path) bool { return p.Answers && p.ChecksumOffloadWorks && p.MTU >= t.MTU }
