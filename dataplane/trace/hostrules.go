package trace

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"shoal/dataplane/lb"
	"shoal/dataplane/ruleset"
)

// filtered reports whether a rule of other programs on the host, or of the user, drops the packet at the hook. The
// packet's way then ends there. A rule that cannot be judged becomes a hop.
// out is the link by which a forwarded packet leaves.
func (t *tracer) filtered(w *walk, chains []ruleset.Chain, at ruleset.Hook, out string) bool {
	if w.sent || len(chains) == 0 {
		return false
	}
	p := packet(w.src, w.dst, w.proto)
	p[ruleset.State], p[ruleset.Status] = ruleset.Bits(ruleset.StateNew), ruleset.Bits(0)
	entry := w.dst
	if w.entry.IsValid() {
		p[ruleset.Status], entry = ruleset.Bits(ruleset.StatusDNAT), w.entry
	}
	p[ruleset.EntryAddr], p[ruleset.EntryPort] = entry.Addr().AsSlice(), ruleset.Port(entry.Port())
	if w.src.IsValid() {
		p[ruleset.Client] = w.src.AsSlice()
	}
	if w.by != "" {
		p[ruleset.InLink] = ruleset.Link(w.by)
	}
	if out != "" {
		p[ruleset.OutLink] = ruleset.Link(out)
	}
	return t.judge(w, w.at, chains, at, p)
}

// filteredLeaving applies filtered to each hook that a forwarded packet passes after routing.
func (t *tracer) filteredLeaving(w *walk, out string) bool {
	for _, at := range []ruleset.Hook{ruleset.Forward, ruleset.Postrouting, ruleset.Egress} {
		if t.filtered(w, w.at.Rules, at, out) {
			return true
		}
	}
	return false
}

// judge ends the path if the rules of a namespace drop p, and adds a hop if they may drop it.
func (t *tracer) judge(w *walk, in *Namespace, chains []ruleset.Chain, at ruleset.Hook, p ruleset.Packet) bool {
	there, mayDrop := *w, ruleset.MayDrop
	there.at = in
	if at == ruleset.Ingress || at == ruleset.Egress {
		mayDrop = ruleset.Uncertain
	} else if t.dropped(there, chains, at, p) {
		return true
	}
	if stop, unsure := mayDrop(chains, at, p); unsure {
		w.hops = there.addHop(stop.Chain.Table.String()+" "+stop.Chain.Name, ruleText(stop),
			"may be dropped: the trace cannot evaluate this rule").hops
	}
	return false
}

func ruleText(stop ruleset.Stop) string {
	if stop.Rule == nil {
		return "policy drop"
	}
	return stop.Rule.String()
}

// noteUnmodeled adds a hop for the settings of a namespace that the trace does not evaluate, once in each path.
func (w *walk) noteUnmodeled(in *Namespace) {
	if len(in.Unmodeled) == 0 {
		return
	}
	hop := Hop{Where: in.where(), Table: "settings", Rule: strings.Join(in.Unmodeled, ", "),
		Result: "may be dropped: the trace cannot evaluate these settings"}
	if !slices.Contains(w.hops, hop) {
		w.hops = append(slices.Clip(w.hops), hop)
	}
}

// tunnelFiltered reports whether either node drops the VXLAN datagrams that carry the packet, or the sending node those
// that carry the reply. via is nil unless the datagrams use WireGuard.
func (t *tracer) tunnelFiltered(w *walk, to Peer, port uint16, via *Tunnel) bool {
	far := t.namespace(to.VTEPNode, "")
	from := t.namespace(w.at.Node, "")
	if far == nil || from == nil || port == 0 {
		return false
	}
	w.noteUnmodeled(from)
	w.noteUnmodeled(far)
	in, _ := far.externalLink(to.VTEP)
	link, route, ok := from.route(to.VTEP)
	src := from.source(link, route, to.VTEP)
	if via != nil { // the main routing table does not determine the source
		in, link.Name, src = via.Link, via.Link, netip.Addr{}
	} else if !ok || in == "" {
		return false
	}
	p := packet(src, netip.AddrPortFrom(to.VTEP, port), lb.UDP)
	p[ruleset.State], p[ruleset.Status] = ruleset.Bits(ruleset.StateUntracked), ruleset.Bits(0)
	sent := maps.Clone(p)
	sent[ruleset.OutLink], p[ruleset.InLink] = ruleset.Link(link.Name), ruleset.Link(in)
	reply := maps.Clone(p)
	reply[ruleset.Source], reply[ruleset.InLink] = to.VTEP.AsSlice(), ruleset.Link(link.Name)
	if reply[ruleset.Dest] = src.AsSlice(); !src.IsValid() {
		delete(reply, ruleset.Dest)
	}
	return t.judge(w, from, from.Rules, ruleset.Output, sent) ||
		t.judge(w, from, from.Rules, ruleset.Postrouting, sent) ||
		t.judge(w, far, far.Rules, ruleset.Prerouting, p) || t.judge(w, far, far.Rules, ruleset.Input, p) ||
		t.replyFiltered(w, from, reply)
}

// replyFiltered reports whether a connection fails because a host drops its replies. A UDP datagram still arrives, so
// its path only gets a hop.
func (t *tracer) replyFiltered(w *walk, host *Namespace, reply ruleset.Packet) bool {
	there := *w
	there.at = host
	for _, at := range []ruleset.Hook{ruleset.Prerouting, ruleset.Input} {
		stop, dropped := ruleset.Drops(host.Rules, at, reply)
		if !dropped {
			continue
		}
		there = there.addHop(stop.Chain.Table.String()+" "+stop.Chain.Name, ruleText(stop), "replies are dropped")
		if w.proto == lb.UDP {
			w.hops = there.hops
			return false
		}
		t.end(there, Dropped, fmt.Sprintf("replies are blocked by the firewall of %s: %s", host.where(), stop))
		return true
	}
	return false
}

// dropped ends the way if the rules of the present namespace drop p.
func (t *tracer) dropped(w walk, chains []ruleset.Chain, at ruleset.Hook, p ruleset.Packet) bool {
	stop, dropped := ruleset.Drops(chains, at, p)
	if !dropped {
		return false
	}
	rule, verdict, result := ruleText(stop), Dropped, "dropped"
	if stop.Rejects() {
		verdict, result = Refused, "refused"
	}
	t.end(w.addHop(stop.Chain.Table.String()+" "+stop.Chain.Name, rule, result), verdict,
		fmt.Sprintf("blocked by the firewall of %s: %s", w.at.where(), stop))
	return true
}

// packet returns what the rules can know of the packet from its headers.
func packet(src netip.Addr, dst netip.AddrPort, proto lb.Protocol) ruleset.Packet {
	p := ruleset.Packet{ruleset.Family: {ruleset.IPv4}, ruleset.Dest: dst.Addr().AsSlice()}
	if dst.Addr().Is6() {
		p[ruleset.Family] = []byte{ruleset.IPv6}
	}
	if src.IsValid() {
		p[ruleset.Source] = src.AsSlice()
	}
	switch {
	case proto != Ping:
		p[ruleset.Protocol], p[ruleset.DestPort] = []byte{proto.Number()}, ruleset.Port(dst.Port())
	case dst.Addr().Is6():
		p[ruleset.Protocol] = []byte{protocolICMPv6}
	default:
		p[ruleset.Protocol] = []byte{protocolICMP}
	}
	return p
}

// The protocol numbers of pings.
const (
	protocolICMP   = 1
	protocolICMPv6 = 58
)
