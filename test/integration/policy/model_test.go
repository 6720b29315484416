//go:build lab

package policy

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"

	"shoal/control/api/labels"
)

// This file is the reference model. It follows the guide, and shares no code with the product.

// The ports on which every server listens.
const firstPort, secondPort = 7001, 7002

// party is a client or a server. A standalone container has no stack and no name.
type party struct{ stack, name string }

func (p party) fullName() string { return p.stack + "_" + p.name }

// entry is one entry of a label, with its meaning.
type entry struct {
	peer string
	// selects is set for an entry that names tasks or containers, and prefix for an entry that names addresses.
	selects func(owner, client party) bool
	prefix  netip.Prefix
	ports   portChoice
}

type portChoice struct {
	text, protocol string
	first, last    uint16
}

var portChoices = []portChoice{
	{"", "", 0, 65535}, {":7001", "tcp", 7001, 7001}, {":7000-7002", "tcp", 7000, 7002},
	{":7002/tcp", "tcp", 7002, 7002}, {":7001/udp", "udp", 7001, 7001}, {"/udp", "udp", 0, 65535},
	{":7002/sctp", "sctp", 7002, 7002},
}

func (e entry) covers(protocol string, port uint16) bool {
	return (e.ports.protocol == "" || e.ports.protocol == protocol) && e.ports.first <= port && port <= e.ports.last
}

// list is the value of a label. A nil list is a missing label.
type list []entry

func (l list) setIn(set map[string]string, label string) {
	texts := []string{}
	for _, e := range l {
		peer := e.peer
		if e.prefix.Addr().Is6() && strings.HasPrefix(e.ports.text, ":") {
			peer = "[" + peer + "]"
		}
		texts = append(texts, peer+e.ports.text)
	}
	if len(l) > 0 {
		set[label] = strings.Join(texts, ", ")
	} else if l != nil {
		set[label] = "none"
	}
}

// settings are the labels of a service or of the network.
type settings struct {
	from, to list
	watch    bool
}

func (s settings) labels() map[string]string {
	set := map[string]string{}
	s.from.setIn(set, labels.AllowFrom)
	s.to.setIn(set, labels.AllowTo)
	if s.watch {
		set[labels.AllowMode] = "watch"
	}
	return set
}

type model struct {
	network  settings
	services map[party]settings
}

// onOverlay decides about a connection on the shared network.
func (m model) onOverlay(client, server party, protocol string, port uint16) bool {
	s := m.services[server]
	from := s.from
	if from == nil {
		from = m.network.from
	}
	return from == nil || s.watch || client == server || slices.ContainsFunc(from, func(e entry) bool {
		return e.selects != nil && e.selects(server, client) && e.covers(protocol, port)
	})
}

// onPublishedPort decides about a connection to a target port. source is invalid for a masqueraded client.
func (m model) onPublishedPort(source netip.Addr, server party, protocol string, port uint16) bool {
	s := m.services[server]
	restricted := slices.ContainsFunc(s.from, func(e entry) bool { return e.prefix.IsValid() })
	return !restricted || s.watch || slices.ContainsFunc(s.from, func(e entry) bool {
		return (e.peer == "any" || e.prefix.Contains(source)) && e.covers(protocol, port)
	})
}

// leaves decides about a connection to an address outside the overlay networks.
func (m model) leaves(client party, protocol string, to netip.AddrPort) bool {
	s := m.services[client]
	return s.to == nil || s.watch || slices.ContainsFunc(s.to, func(e entry) bool {
		return (e.peer == "any" || e.prefix.Contains(to.Addr())) && e.covers(protocol, to.Port())
	})
}

// generator draws random labels.
type generator struct {
	*rand.Rand
	services []party
	prefixes []netip.Prefix
}

func pick[T any](r *rand.Rand, choices []T) T { return choices[r.IntN(len(choices))] }

func (g generator) clientEntry() entry {
	other := pick(g.Rand, g.services)
	e := pick(g.Rand, []entry{
		{peer: other.name, selects: func(owner, client party) bool { return client == party{owner.stack, other.name} }},
		{peer: other.fullName(), selects: func(_, client party) bool { return client == other }},
		{peer: other.stack + "/" + other.name, selects: func(_, client party) bool { return client == other }},
		{peer: other.stack + "/*", selects: func(_, client party) bool { return client.stack == other.stack }},
		{peer: "stack", selects: func(owner, client party) bool { return client.stack == owner.stack }},
		{peer: "containers", selects: func(_, client party) bool { return client == party{} }},
		{peer: "any", selects: func(_, _ party) bool { return true }},
	})
	e.ports = pick(g.Rand, portChoices)
	return e
}

func (g generator) prefixEntry(ports []portChoice) entry {
	prefix := pick(g.Rand, g.prefixes)
	return entry{peer: prefix.String(), prefix: prefix, ports: pick(g.Rand, ports)}
}

func (g generator) destinationEntry() entry {
	if g.IntN(5) == 0 {
		return entry{peer: "any", ports: pick(g.Rand, portChoices)}
	}
	return g.prefixEntry(portChoices)
}

// list returns a missing label in one of four cases.
func (g generator) list(next func() entry) list {
	if g.IntN(4) == 0 {
		return nil
	}
	l := list{}
	for range g.IntN(5) {
		l = append(l, next())
	}
	return l
}

func (g generator) model() model {
	m := model{network: settings{from: g.list(g.clientEntry)}, services: map[party]settings{}}
	for _, service := range g.services {
		s := settings{from: g.list(g.clientEntry), to: g.list(g.destinationEntry), watch: g.IntN(8) == 0}
		for s.from != nil && g.IntN(2) == 0 {
			s.from = append(s.from, g.prefixEntry(portChoices[:4])) // a prefix must cover a published port
		}
		m.services[service] = s
	}
	return m
}

func (m model) String() string {
	text := fmt.Sprintf("network: %v", m.network.labels())
	for service, s := range m.services {
		text += fmt.Sprintf("\n%s: %v", service.fullName(), s.labels())
	}
	return text
}
