package ruleset

import "slices"

// Allowed describes the packets that no default may drop. The zero value removes all of Shoal's rules.
type Allowed struct {
	// Links contains the interfaces to and from which the host forwards packets.
	Links []string
	// Tunnel is the interface to nodes behind NAT, or "". The host relays packets between its peers, and accepts ICMP
	// and packets for TunnelPorts from them.
	Tunnel      string
	TunnelPorts []HostPort
}

// HostPort is a TCP or UDP port of the host.
type HostPort struct {
	Protocol byte
	Port     uint16
}

// Equal reports whether both values allow the same packets.
func (a Allowed) Equal(o Allowed) bool {
	return slices.Equal(a.Links, o.Links) && a.Tunnel == o.Tunnel && slices.Equal(a.TunnelPorts, o.TunnelPorts)
}

// ownChain is the desired state of one of Shoal's chains.
type ownChain struct {
	name  string
	hook  Hook
	links []string
	rules []Rule
	// packets contains one packet of each kind that the rules accept.
	packets []Packet
}

// accept adds a rule for the IPv4 packets with these values.
func (c *ownChain) accept(p Packet) {
	r := Rule{Action: Accept}
	for _, f := range []Field{InLink, OutLink, Protocol, DestPort} { // the order in which iptables lists them
		if p[f] != nil {
			r.If = append(r.If, Condition{Field: f, In: []Range{Is(p[f])}})
		}
	}
	p[Family] = []byte{IPv4}
	c.rules, c.packets = append(c.rules, r), append(c.packets, p)
}

const protocolICMP = 1

func (a Allowed) chains() (forward, input ownChain) {
	forward = ownChain{OwnChain, Forward, a.Links, ownRules(a.Links), forwarded(a.Links)}
	input = ownChain{name: InputChain, hook: Input}
	if a.Tunnel == "" {
		return forward, input
	}
	tunnel := Link(a.Tunnel)
	forward.links, input.links = append(slices.Clip(a.Links), a.Tunnel), []string{a.Tunnel}
	forward.accept(Packet{InLink: tunnel, OutLink: tunnel})
	input.accept(Packet{InLink: tunnel, Protocol: {protocolICMP}})
	for _, p := range a.TunnelPorts {
		input.accept(Packet{InLink: tunnel, Protocol: {p.Protocol}, DestPort: Port(p.Port)})
	}
	return forward, input
}
