package plan

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"shoal/dataplane/hostfirewall"
	"shoal/dataplane/lb"
	"shoal/dataplane/ruleset"
	"shoal/overlay/fastpath"
)

// Untouched says which connections to the routing mesh may pass the host without its packet filter. Open ones may if no
// rule of others could drop or log one of their packets. New ones may if, besides, no rule could mark, translate or
// change their first packets, and no policy could drop these.
type Untouched struct {
	fastpath.Mesh
	// Touched describes the published ports whose open connections may not, each with a rule. TouchedNew does so for
	// the ports and the clients of which only new connections may not.
	Touched, TouchedNew []string
}

// interest is what the rules of others want of the connections to a published port.
type interest struct {
	// open and new describe a rule that could match the open connections of most clients, or their new ones.
	open, new string
	// Rules could match the connections from these ports of clients, and new ones from these prefixes.
	ports   []uint16
	clients map[netip.Prefix]string
}

// Untouched looks through the rules for the host's ports: once for all that the rules cannot tell apart.
func (r HostRules) Untouched(host hostfirewall.Firewall) Untouched {
	u := Untouched{Mesh: fastpath.Mesh{ClientLinks: r.ClientLinks, Addrs: r.ClientAddrs, HashSeed: lb.HashSeed}}
	bounds, known := portBounds(r.Chains), map[hostfirewall.PortMapping]interest{}
	kernelPorts, clients := map[fastpath.ClientPort]bool{}, map[netip.Prefix]string{}
	interestIn := func(m hostfirewall.PortMapping) interest {
		like := hostfirewall.PortMapping{Protocol: m.Protocol, Port: likePort(bounds, m.Port),
			To: netip.AddrPortFrom(m.To.Addr(), likePort(bounds, m.To.Port()))}
		if _, done := known[like]; !done {
			known[like] = r.interestIn(like, linkBehind(host, m.To.Addr()), bounds)
			maps.Copy(clients, known[like].clients)
			for _, port := range known[like].ports {
				kernelPorts[fastpath.ClientPort{Protocol: m.Protocol.Number(), Port: port}] = true
			}
		}
		return known[like]
	}
	said := map[string]bool{} // both families often have the same rule
	say := func(list *[]string, m hostfirewall.PortMapping, rule string) {
		if text := fmt.Sprintf("%d/%s: %s", m.Port, m.Protocol, rule); rule != "" && !said[text] {
			*list, said[text] = append(*list, text), true
		}
	}
	for _, same := range samePorts(host.PortMappings) {
		var ports []fastpath.Port
		touched := false
		for _, m := range same {
			if isMesh(m) {
				i := interestIn(m)
				say(&u.Touched, m, i.open)
				say(&u.TouchedNew, m, i.new)
				ports, touched = append(ports, r.portsOf(m, same, i.new == "")...), touched || i.open != ""
			}
		}
		if !touched {
			u.Ports = append(u.Ports, ports...)
		}
	}
	u.KernelPorts = slices.SortedFunc(maps.Keys(kernelPorts), func(a, b fastpath.ClientPort) int {
		return int(a.Protocol)<<16 + int(a.Port) - int(b.Protocol)<<16 - int(b.Port)
	})
	u.addClients(clients)
	return u
}

func isMesh(m hostfirewall.PortMapping) bool {
	return (m.Protocol == lb.TCP || m.Protocol == lb.UDP) &&
		(m.To.Addr() == meshPeer.Addr() || m.To.Addr() == meshPeer6.Addr())
}

// samePorts returns the mappings by protocol, port and family. Services may share a port at different addresses.
func samePorts(mappings []hostfirewall.PortMapping) (out [][]hostfirewall.PortMapping) {
	type port struct {
		protocol lb.Protocol
		number   uint16
		six      bool
	}
	places := map[port]int{}
	for _, m := range mappings {
		key := port{m.Protocol, m.Port, m.To.Addr().Is6()}
		if _, known := places[key]; !known {
			places[key], out = len(out), append(out, nil)
		}
		out[places[key]] = append(out[places[key]], m)
	}
	return out
}

// portsOf returns where the host leads connections to the balancer by a mapping. same has all mappings of its port. One
// for a single address wins over that for all.
func (r HostRules) portsOf(m hostfirewall.PortMapping, same []hostfirewall.PortMapping, isNew bool) (
	out []fastpath.Port) {
	addrs := []netip.Addr{m.ListenAddr}
	switch {
	case m.ListenAddr.IsValid():
	case len(same) > 1:
		addrs = slices.DeleteFunc(r.addrsLike(m.To.Addr()), func(a netip.Addr) bool {
			return slices.ContainsFunc(same, func(o hostfirewall.PortMapping) bool { return o.ListenAddr == a })
		})
	case m.To.Addr().Is4():
		addrs[0] = netip.IPv4Unspecified()
	default:
		addrs[0] = netip.IPv6Unspecified()
	}
	for _, a := range addrs {
		out = append(out, fastpath.Port{Protocol: m.Protocol.Number(), At: netip.AddrPortFrom(a, m.Port), New: isNew})
	}
	return out
}

// addrsLike returns those of ClientAddrs that have the family of an address.
func (r HostRules) addrsLike(a netip.Addr) []netip.Addr {
	return slices.DeleteFunc(slices.Clone(r.ClientAddrs), func(o netip.Addr) bool { return o.Is4() != a.Is4() })
}

// addClients adds the prefixes that no other one contains, each with its rule.
func (u *Untouched) addClients(rules map[netip.Prefix]string) {
	for _, p := range slices.SortedFunc(maps.Keys(rules), netip.Prefix.Compare) {
		if n := len(u.KernelClients); n == 0 || !u.KernelClients[n-1].Contains(p.Addr()) {
			u.KernelClients = append(u.KernelClients, p)
			u.TouchedNew = append(u.TouchedNew, fmt.Sprintf("from %s: %s", p, rules[p]))
		}
	}
}

// interestIn looks through the rules for the connections that a mapping leads to a link.
func (r HostRules) interestIn(m hostfirewall.PortMapping, to string, bounds []int) (i interest) {
	touches := func(clientPort []byte) string { return r.touches(m, to, clientPort) }
	if i.ports, i.open = narrow(bounds, touches); i.open != "" {
		return interest{open: i.open}
	}
	clients := map[netip.Prefix]string{}
	ports, rule := narrow(bounds, func(clientPort []byte) string { return r.touchesNew(m, to, clientPort, clients) })
	if i.new = rule; rule == "" {
		i.ports, i.clients = append(i.ports, ports...), clients
	}
	return i
}

// narrow returns the few ports of clients for which find describes a rule, or else the rule that it describes for any
// port (nil).
func narrow(bounds []int, find func(clientPort []byte) string) (ports []uint16, rule string) {
	if rule = find(nil); rule == "" {
		return nil, ""
	}
	if ports, few := clientPorts(bounds, func(port []byte) bool { return find(port) != "" }); few {
		return ports, ""
	}
	return nil, rule
}

// touches describes a rule that could touch a packet of an open connection, in one direction or the other. It returns
// "" if there is none.
func (r HostRules) touches(m hostfirewall.PortMapping, to string, clientPort []byte) string {
	for _, p := range r.passages(m, to, clientPort, ruleset.StateEstablished) {
		if p.early {
			continue
		}
		if rule, found := ruleset.Touches(r.Chains, p.at, p.packet); found {
			return p.describe(rule)
		}
	}
	return ""
}

// touchesNew is touches for the first packets of a connection. It adds the rules that are about some prefixes only to
// clients, and does not describe these.
func (r HostRules) touchesNew(m hostfirewall.PortMapping, to string, clientPort []byte,
	clients map[netip.Prefix]string) string {
	for _, state := range []uint32{ruleset.StateNew, ruleset.StateEstablished} {
		for _, p := range r.passages(m, to, clientPort, state) {
			for _, rule := range ruleset.Interests(r.Chains, p.at, p.packet, p.client) {
				if rule.Within == nil {
					return p.describe(rule.Stop)
				}
				for _, prefix := range rule.Within {
					if clients[prefix] == "" {
						clients[prefix] = p.describe(rule.Stop)
					}
				}
			}
		}
	}
	return ""
}

// passage is a packet of a connection at one hook of the host.
type passage struct {
	at     ruleset.Hook
	packet ruleset.Packet
	client ruleset.Field // which of its addresses is the client's
	// early is set where rules count for the first packets only. Those for other destinations could match the answers to
	// any client there.
	early bool
}

func (p passage) describe(rule ruleset.Stop) string {
	if p.client == ruleset.Dest {
		return rule.String() + " could match answers"
	}
	return rule.String() + " could match"
}

// addrsMax bounds the node's addresses for which passages has packets of their own.
const addrsMax = 8

// passages returns the packets in a state that pass the host between a client and the link to the balancer. clientPort
// is the client's port, nil for any.
func (r HostRules) passages(m hostfirewall.PortMapping, to string, clientPort []byte, state uint32) (out []passage) {
	both := r.packet(m.To.Addr(), state)
	both[ruleset.Status] = ruleset.Bits(ruleset.StatusDNAT)
	both[ruleset.Protocol], both[ruleset.EntryPort] = []byte{m.Protocol.Number()}, ruleset.Port(m.Port)
	for _, from := range r.ClientLinks {
		arriving := with(both, ruleset.Packet{ruleset.InLink: ruleset.Link(from), ruleset.SourcePort: clientPort,
			ruleset.DestPort: ruleset.Port(m.Port)})
		request := with(arriving, ruleset.Packet{ruleset.OutLink: ruleset.Link(to),
			ruleset.Dest: m.To.Addr().AsSlice(), ruleset.DestPort: ruleset.Port(m.To.Port())})
		leaving := with(both, ruleset.Packet{ruleset.OutLink: ruleset.Link(from), ruleset.DestPort: clientPort})
		answer := with(leaving, ruleset.Packet{ruleset.InLink: ruleset.Link(to), ruleset.Source: request[ruleset.Dest],
			ruleset.SourcePort: request[ruleset.DestPort]})
		out = append(out, passage{ruleset.Forward, request, ruleset.Source, false},
			passage{ruleset.Postrouting, request, ruleset.Source, false},
			passage{ruleset.Prerouting, with(request, ruleset.Packet{ruleset.OutLink: nil}), ruleset.Source, false})
		if state == ruleset.StateNew {
			arriving[ruleset.Status] = nil // depends on the chain's priority
		} else {
			out = append(out, passage{ruleset.Forward, answer, ruleset.Dest, false},
				passage{ruleset.Postrouting, leaving, ruleset.Dest, false},
				passage{ruleset.Prerouting, with(answer, ruleset.Packet{ruleset.OutLink: nil}), ruleset.Dest, true})
		}
		addrs := r.addrsLike(m.To.Addr())
		if len(addrs) == 0 || len(addrs) > addrsMax {
			addrs = []netip.Addr{{}} // any
		}
		for _, a := range addrs {
			p := with(arriving, ruleset.Packet{ruleset.Dest: a.AsSlice()})
			out = append(out, passage{ruleset.Ingress, p, ruleset.Source, false},
				passage{ruleset.Prerouting, p, ruleset.Source, false})
		}
	}
	return out
}

// with returns a copy of a packet with other values. Those that are nil are unknown then.
func with(p, values ruleset.Packet) ruleset.Packet {
	out := maps.Clone(p)
	maps.Copy(out, values)
	maps.DeleteFunc(out, func(_ ruleset.Field, value []byte) bool { return value == nil })
	return out
}
