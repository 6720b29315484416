package trace

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"shoal/dataplane/hostfirewall"
)

// OutboundTable is Hop.Table for the decisions about outbound gateways.
const OutboundTable = "inet " + hostfirewall.OutboundTable

// Gateway is the outbound gateway of a task.
type Gateway struct {
	// Name is for display, such as "floating address out".
	Name string
	// Lost is the reason why the gateway is unavailable, or "".
	Lost string
	// Node is the gateway node. VTEP is invalid if the task's node has no forwarding entry for that node.
	Node string
	VTEP netip.Addr
	// VNI and Port describe the VXLAN tunnel to the gateway node.
	VNI  uint32
	Port uint16
}

// outboundSource returns the host's entry for a packet from a local task with an outbound gateway, or nil.
func (w walk) outboundSource() *hostfirewall.OutboundSource {
	o := w.at.Firewall.Outbound
	if o == nil || w.in != o.Bridge {
		return nil
	}
	i := slices.IndexFunc(o.Sources, func(s hostfirewall.OutboundSource) bool { return s.Addr == w.src })
	if i < 0 {
		return nil
	}
	return &o.Sources[i]
}

// forwardOutbound applies the host's rules for outbound gateways. link is the result of the main routing table. It
// returns false if the packet continues on that link.
func (t *tracer) forwardOutbound(w *walk, link Interface) (done bool) {
	o, g := w.at.Firewall.Outbound, t.sender.Gateway
	if o != nil && w.in == o.Link {
		return t.deniedExit(w)
	}
	switch s := w.outboundSource(); {
	case s == nil:
	case slices.Contains(o.InternalLinks, link.Name):
		*w = w.addHop(OutboundTable, "published ports of this node", "bypasses the outbound gateway")
	case s.Closed:
		reason := cmp.Or(g.Lost, fmt.Sprintf("the %s has no IPv%s address", g.Name, family(s.Addr)))
		t.end(w.addHop(OutboundTable, "closed"+family(s.Addr)+" "+s.Addr.String(), "rejected"), Refused,
			"the outbound gateway is unavailable: "+reason)
		return true
	case s.Table == 0:
		w.snat = &snat{to: s.SNAT, rule: "this node holds the " + g.Name}
	default:
		t.forwardToGateway(*w, s)
		return true
	}
	return false
}

// forwardToGateway follows a packet through the tunnel to the gateway node.
func (t *tracer) forwardToGateway(w walk, s *hostfirewall.OutboundSource) {
	link, g := w.at.Firewall.Outbound.Link, t.sender.Gateway
	w = w.addHop("rules", fmt.Sprintf("from %s lookup %d", s.Addr, s.Table), "dev "+link+" (gateway: "+g.Name+")")
	if t.filteredLeaving(&w, link) {
		return
	}
	w.snat = &snat{to: s.SNAT, rule: "snat" + family(s.Addr) + " " + s.Addr.String()}
	if w = w.applySNAT(s.SNAT); !g.VTEP.IsValid() {
		t.end(w.addHop("fdb "+link, "none", "no entry for "+g.Node), Dropped,
			fmt.Sprintf("node %s has no VXLAN path to the gateway node %s", w.at.Node, g.Node))
		return
	}
	w = w.addHop("fdb "+link, "dst "+g.VTEP.String(), fmt.Sprintf("VXLAN %d to %s%s", g.VNI, g.VTEP, named(g.Node)))
	via := t.tunnel(w.at.Node, func(via Tunnel) bool { return via.Peer == g.Node })
	w, up := t.crossTunnel(w, via)
	if !up || t.tunnelFiltered(&w, Peer{VTEP: g.VTEP, VTEPNode: g.Node}, g.Port, via) {
		return
	}
	far := t.namespace(g.Node, "")
	if w.at = cmp.Or(far, &Namespace{Node: g.Node}); w.at.Firewall.Outbound == nil {
		t.end(w, Unknown, fmt.Sprintf("node %s has not reported any rules for outbound gateways", g.Node))
		return
	}
	w.in = link
	t.arrive(w)
}

// deniedExit selects the source address of a packet from the tunnel, and ends the path if the node is not its gateway.
func (t *tracer) deniedExit(w *walk) bool {
	for _, e := range w.at.Firewall.Outbound.Exits {
		if src := w.src.AsSlice(); e.Prefix.Contains(w.src) && src[len(src)-1] == e.Selector {
			w.snat = &snat{to: e.To, rule: e.String()}
			return false
		}
	}
	t.end(w.addHop(OutboundTable, "not the gateway", "rejected"), Refused,
		fmt.Sprintf("node %s is not the outbound gateway for the %s", w.at.Node, t.sender.Gateway.Name))
	return true
}

// snat is a rule of OutboundTable that applies when the packet leaves the host. It precedes masquerading.
type snat struct {
	to   netip.Addr // invalid for the address of the outgoing interface
	rule string
}

// applySNAT applies w.snat. own is the address of the outgoing interface.
func (w walk) applySNAT(own netip.Addr) walk {
	to := cmp.Or(w.snat.to, own)
	w = w.addHop(OutboundTable, w.snat.rule, fmt.Sprintf("source %s becomes %s", w.src, to))
	w.src, w.snat = to, nil
	return w
}
