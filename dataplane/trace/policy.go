package trace

import (
	"fmt"
	"net/netip"

	"shoal/dataplane/lb"
	"shoal/dataplane/netpolicy"
)

// PolicyTable is Hop.Table for the decisions of network policy.
const PolicyTable = "inet " + netpolicy.TableName

// Denial describes the filter that rejected a packet, so that the caller can say which entry would allow it.
type Denial struct {
	Filter *netpolicy.Filter
	// Server is the namespace of the protected task. It is nil for an egress filter.
	Server *Namespace
	// Published is set if the packet has passed a published port.
	Published bool
}

// PolicyHop returns the hop for a filter's decision about a connection. rule is nil if no rule matches.
func PolicyHop(where string, f *netpolicy.Filter, rule *netpolicy.Rule, connection string) Hop {
	hop := Hop{Where: where, Table: PolicyTable, Rule: "no entry", Result: "rejects " + connection}
	switch {
	case rule != nil:
		hop.Rule, hop.Result = rule.Entry, "allows "+connection+": "+f.Label
	case f.Watch:
		hop.Rule, hop.Result = "watch mode", "records and accepts "+connection+", which has no entry: "+f.Label
	}
	return hop
}

// DescribePort returns the destination port of a connection for display.
func DescribePort(protocol lb.Protocol, port uint16) string {
	if protocol == Ping {
		return "ping"
	}
	return fmt.Sprintf("%d/%s", port, protocol)
}

// deniedEgress reports whether the path ends at the egress filter of the task that has sent the packet to its node.
func (t *tracer) deniedEgress(w *walk) bool {
	f := w.egress
	if f == nil {
		return false
	}
	w.egress = nil
	return t.denied(w, Denial{Filter: f}, w.dst.Addr(), "to "+w.dst.Addr().String())
}

// deniedInbound reports whether the path ends at the inbound filter of the task that the packet has reached.
func (t *tracer) deniedInbound(w *walk) bool {
	if w.sent {
		return false
	}
	if w.at.PolicyUnknown {
		t.end(w.addHop(PolicyTable, "unknown", "may be rejected"), Unknown,
			fmt.Sprintf("the network policy of %s is unknown, because its node could not be queried", w.at.where()))
		return true
	}
	peer, client := w.src, w.src.String()
	switch sender := t.sender; {
	case !peer.IsValid(): // only rules for all addresses match the unspecified address
		peer, client = netip.IPv6Unspecified(), "an arbitrary external client"
		if w.dst.Addr().Is4() {
			peer = netip.IPv4Unspecified()
		}
	case sender.Name != "" && sender.owns(peer):
		client = fmt.Sprintf("%s (%s)", sender.Name, peer)
	case sender.Name != "" && w.published:
		client = fmt.Sprintf("%s (seen as the node address %s through the published port)", sender.Name, peer)
	}
	f := w.at.Policy.InboundFilter(peer, w.dst.Addr())
	return f != nil && t.denied(w, Denial{Filter: f, Server: w.at, Published: w.published}, peer, "from "+client)
}

// denied adds the filter's decision to the walk, and ends the path if the filter rejects the packet.
func (t *tracer) denied(w *walk, d Denial, peer netip.Addr, describedPeer string) bool {
	connection := DescribePort(w.proto, w.dst.Port()) + " " + describedPeer
	rule := d.Filter.Match(peer, w.proto, w.dst.Port())
	hop := PolicyHop(w.at.where(), d.Filter, rule, connection)
	*w = w.addHop(hop.Table, hop.Rule, hop.Result)
	if rule != nil || d.Filter.Watch {
		return false
	}
	w.denial = &d
	t.end(*w, Refused, d.Filter.Label+" does not allow "+connection)
	return true
}
