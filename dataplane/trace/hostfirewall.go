package trace

import (
	"fmt"
	"net/netip"
	"slices"

	"shoal/dataplane/hostfirewall"
	"shoal/dataplane/lb"
)

// dropRule returns the rule that drops the packet when it enters the namespace, and the reason. Both are empty if it
// may enter.
func (w walk) dropRule() (rule, reason string) {
	t := w.at.Firewall
	inner := slices.Clone(t.ProtectedPrefixes)
	for _, e := range t.Masquerade {
		if e.Open && w.at.owns(w.dst.Addr()) && slices.Contains(t.ForwardedLinks, w.in) {
			continue
		}
		inner = append(inner, hostfirewall.ProtectedPrefix{Prefix: e.Source, Link: e.Bridge})
	}
	for _, i := range inner {
		if i.Prefix.Contains(w.dst.Addr()) && w.in != i.Link {
			return i.String(), fmt.Sprintf("%s is an internal address of %s and is reachable only through %s: "+
				"connect to a published port on one of the node's own addresses", w.dst.Addr(), w.at.where(), i.Link)
		}
	}
	m := t.AllowedVTEPs
	if m == nil || w.proto != lb.UDP || w.dst.Port() != m.Port || !w.at.owns(w.dst.Addr()) {
		return "", ""
	}
	rule = fmt.Sprintf("allowed senders to %d/udp", m.Port)
	switch {
	case slices.Contains(t.ForwardedLinks, w.in):
		return rule, fmt.Sprintf("%d/udp is the VXLAN port of %s, and tasks cannot send to it", m.Port, w.at.where())
	case !slices.Contains(m.Addrs, w.src):
		return rule, fmt.Sprintf("%d/udp is the VXLAN port of %s, and only cluster nodes can send to it",
			m.Port, w.at.where())
	}
	return "", ""
}

// closedAtFloating ends the path of a packet for the host's own sockets at a floating address.
func (t *tracer) closedAtFloating(w walk) bool {
	f := w.at.Firewall
	if w.proto == Ping || !slices.Contains(f.FloatingAddrs, w.dst.Addr()) ||
		slices.Contains(f.RelayedPorts, hostfirewall.RelayedPort{Protocol: w.proto, At: w.dst}) {
		return false
	}
	t.end(w.addHop(natTable+" "+hostfirewall.FloatingChain, "floating address "+w.dst.Addr().String(), "rejected"),
		Refused, fmt.Sprintf("no service publishes %d/%s at %s, and the host's own services are not reachable at a "+
			"floating address", w.dst.Port(), w.proto, w.dst.Addr()))
	return true
}

// floatingSource returns the source address that hostfirewall.FloatingSNAT gives the packet. It is invalid if no entry
// applies.
func (w walk) floatingSource() netip.Addr {
	f := w.at.Firewall
	masqueraded := func(e hostfirewall.Egress) bool { return !e.Routed && e.Source.Contains(w.src) }
	for _, s := range f.FloatingSNAT {
		if s.Floating == w.entry.Addr() && slices.ContainsFunc(f.Masquerade, masqueraded) {
			return s.Source
		}
	}
	return netip.Addr{}
}

// externalLink returns the link that has the address and belongs to no overlay network. Other namespaces can reach the
// address without an overlay network only there.
func (n *Namespace) externalLink(a netip.Addr) (link string, ok bool) {
	for _, i := range n.Interfaces {
		for _, p := range i.Addrs {
			if i.Network == "" && i.Parent == "" && p.Addr() == a {
				return i.Name, true
			}
		}
	}
	return "", false
}

// linkToPeer returns the link whose other end is in the namespace at path.
func (n *Namespace) linkToPeer(path string) string {
	for _, i := range n.Interfaces {
		if i.HasPeer && i.Peer == path {
			return i.Name
		}
	}
	return ""
}
