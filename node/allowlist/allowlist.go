// Package allowlist compares logged connections with the network policy labels of a service, and suggests labels that
// allow the connections observed in watch mode.
//
// The package is pure. It never reads a log or the cluster's state, and it never changes a label.
package allowlist

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/node/denials"
)

// Service is the service whose policy is examined.
type Service struct {
	Ref    labels.ServiceRef
	Labels map[string]string
	// Networks contains the labels of the service's overlay networks, by network name.
	Networks map[string]map[string]string
	// Ports are the published ports.
	Ports []swarm.PortConfig
	// SharesNetwork reports whether another service is attached to one of the Networks.
	SharesNetwork func(labels.ServiceRef) bool
}

// Connection counts the logged attempts between the service and one peer.
type Connection struct {
	denials.Entry
	// Network is the name of the overlay network of an inbound connection. It is empty for published ports.
	Network string
	// Client is set if the peer is a service that still exists.
	Client labels.ServiceRef
	// Masqueraded is set if the peer's address is the result of SNAT.
	Masqueraded bool
}

// ping is the protocol of pings in the log.
const ping = "icmp"

// Allows reports whether the service's labels would allow the connection outside watch mode.
func (s Service) Allows(c Connection) bool {
	p := labels.EgressPolicy(s.Labels)
	if !c.Egress {
		p = labels.InboundPolicy(s.Labels, s.Networks[c.Network])
	}
	return p == nil || s.listAllows(p, c)
}

func (s Service) listAllows(p *labels.AllowPolicy, c Connection) bool {
	switch {
	case c.Egress:
	case c.Network != "" && c.Client == s.Ref:
		return true
	case c.Network == "" && !s.publishes(c):
		return false
	case c.Network == "" && !p.RestrictsPublishedPorts():
		return true
	}
	return slices.ContainsFunc(p.Entries, func(e labels.AllowEntry) bool {
		return s.selects(e, c) &&
			(c.Protocol == ping || c.PeerKind == denials.PeerQuery || e.Covers(c.Protocol, c.Port))
	})
}

// CoversPublishedPort reports whether an entry includes the target of one of the service's published ports.
func (s Service) CoversPublishedPort(e labels.AllowEntry) bool {
	return slices.ContainsFunc(s.Ports, func(p swarm.PortConfig) bool {
		return e.Covers(string(api.WithPortDefaults(p).Protocol), uint16(p.TargetPort))
	})
}

// publishes reports whether the connection's port is the target of a published port.
func (s Service) publishes(c Connection) bool {
	return c.Port != 0 && s.CoversPublishedPort(labels.AllowEntry{Protocol: c.Protocol, First: c.Port, Last: c.Port})
}

// selects reports whether an entry includes the connection's peer.
func (s Service) selects(e labels.AllowEntry, c Connection) bool {
	switch {
	case e.Kind == labels.PeerAny:
		return true
	case c.PeerKind == denials.PeerService:
		return c.Client.Name != "" && e.Selects(s.Ref, c.Client, s.SharesNetwork)
	case c.PeerKind == denials.PeerContainer:
		return e.Kind == labels.PeerContainers
	case c.PeerKind == denials.PeerAddress:
		addr, err := netip.ParseAddr(c.Peer)
		return err == nil && c.Network == "" && e.Prefix.Contains(addr) && (!c.Masqueraded || e.Prefix.Bits() == 0)
	}
	// The DNS server matches no name with an escape, in which a dot can be part of a label.
	return e.Kind == labels.PeerName && labels.MatchHostPattern(e.Name, c.Peer) && !strings.Contains(c.Peer, `\`)
}

// EntryForService returns the shortest entry of labels.AllowFrom that selects the client, with the protocol and the
// ports of another entry. It returns false if the grammar cannot name the client.
func (s Service) EntryForService(client labels.ServiceRef, ports labels.AllowEntry) (labels.AllowEntry, bool) {
	short := strings.TrimPrefix(client.Name, client.Stack+"_")
	for _, form := range []labels.ServiceRef{{Name: short}, {Name: short, Stack: client.Stack}, {Name: client.Name}} {
		e := withPorts(labels.AllowEntry{Kind: labels.PeerService, Stack: form.Stack, Name: form.Name}, ports)
		if isWritable(labels.AllowFrom, e) && e.Selects(s.Ref, client, s.SharesNetwork) {
			return e, true
		}
	}
	return labels.AllowEntry{}, false
}

// EntryForName returns the entry of labels.AllowTo for exactly one DNS name, with the protocol and the ports of another
// entry. It returns false if the grammar rejects the name or would read it as a wildcard.
func EntryForName(name string, ports labels.AllowEntry) (labels.AllowEntry, bool) {
	e := withPorts(labels.AllowEntry{Kind: labels.PeerName, Name: name}, ports)
	return e, !strings.Contains(name, "*") && isWritable(labels.AllowTo, e)
}

func withPorts(e, ports labels.AllowEntry) labels.AllowEntry {
	e.Protocol, e.First, e.Last = ports.Protocol, ports.First, ports.Last
	return e
}

// isWritable reports whether the text of an entry means that entry. It does not for a name such as "any" or "a, b".
func isWritable(label string, e labels.AllowEntry) bool {
	parsed, err := labels.ParseAllowList(label, e.String())
	return err == nil && len(parsed) == 1 && parsed[0] == e
}
