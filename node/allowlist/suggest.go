package allowlist

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"shoal/control/api/labels"
	"shoal/node/denials"
)

const (
	// maxRanges is the number of entries for one peer and protocol above which a single range replaces them.
	maxRanges = 8
	// maxComments limits the comments about the connections of one label.
	maxComments = 20
	// maxPeerBytes exceeds the length of every valid name.
	maxPeerBytes = 260
	// discardPort is the UDP port in the entry for a peer that was only looked up or pinged. Every entry allows lookups
	// and pings, and this port allows nothing else of use.
	discardPort = 9
)

// Suggestion is the suggested value of one label.
type Suggestion struct {
	// Value is empty if the service was not watched in the label's direction.
	Value string
	// Comments are single lines of printable ASCII. They describe what the value leaves out or widens.
	Comments []string
}

// suggester builds the suggestion for one label.
type suggester struct {
	Service
	label    string
	entries  []labels.AllowEntry
	comments []string
}

// observedPorts contains the ports that one peer has used with one protocol.
type observedPorts struct {
	ports []uint16
	count uint64
}

// Suggest returns a value for labels.AllowFrom or labels.AllowTo. The value contains the existing entries, and allows
// each connection that watch mode has accepted unless a comment says otherwise. Rejected connections never become
// entries, because they may be attacks. watched says whether a task has run since watch mode was enabled.
func (s Service) Suggest(label string, watched bool, connections []Connection) Suggestion {
	g := &suggester{Service: s, label: label}
	connections = slices.DeleteFunc(slices.Clone(connections),
		func(c Connection) bool { return c.Egress != (label == labels.AllowTo) })
	slices.SortStableFunc(connections, func(a, b Connection) int {
		return cmp.Or(cmp.Compare(b.Count, a.Count), cmp.Compare(a.Peer, b.Peer), cmp.Compare(a.Port, b.Port))
	})
	inWatchMode := g.keepExisting()
	if !(watched && inWatchMode) && !slices.ContainsFunc(connections, func(c Connection) bool { return c.Watch }) {
		g.comments = nil
		g.explainOmitted(connections, s.Allows)
		return Suggestion{Comments: g.comments}
	}
	existing := len(g.entries)
	g.addObserved(connections)
	if slices.ContainsFunc(g.entries[existing:], func(e labels.AllowEntry) bool {
		return e.Kind == labels.PeerContainers
	}) {
		g.commentf("containers allows all standalone containers on the service's networks")
	}
	g.explainOmitted(connections, g.allows)
	return Suggestion{Value: labels.FormatAllowList(g.entries), Comments: g.comments}
}

func (g *suggester) commentf(format string, args ...any) {
	if text := fmt.Sprintf(format, args...); !slices.Contains(g.comments, text) {
		g.comments = append(g.comments, text)
	}
}

func (g *suggester) allows(c Connection) bool {
	return g.listAllows(&labels.AllowPolicy{Entries: g.entries}, c)
}

// keepExisting starts the list with the entries that apply now, and reports whether any of them is in watch mode.
func (g *suggester) keepExisting() (inWatchMode bool) {
	own := labels.EgressPolicy(g.Labels)
	if g.label == labels.AllowFrom {
		own = labels.InboundPolicy(g.Labels, nil)
	}
	if own != nil {
		g.entries, inWatchMode = own.Entries, own.Watch
	}
	if g.label == labels.AllowTo {
		return inWatchMode
	}
	for _, network := range slices.Sorted(maps.Keys(g.Networks)) {
		p := labels.InboundPolicy(g.Labels, g.Networks[network])
		if p == nil {
			g.commentf("the label also applies to network %s, whose clients were not recorded", Printable(network))
			continue
		}
		inWatchMode = inWatchMode || p.Watch
		if p.Inherited {
			g.keepDefault(network, p.Entries)
		}
	}
	return inWatchMode
}

// keepDefault copies a network's default, which the service's own label replaces.
func (g *suggester) keepDefault(network string, entries []labels.AllowEntry) {
	for _, e := range entries {
		switch {
		// These entries select no client as a default. A prefix in the service's label would close published ports.
		case e.Kind == labels.PeerPrefix, e.Kind == labels.PeerOwnStack && g.Ref.Stack == "":
		case slices.Contains(g.entries, e):
		case len(g.entries) == labels.MaxAllowEntries:
			g.commentf("the list is full, so it lacks entries of the default of network %s", Printable(network))
		default:
			g.entries = append(g.entries, e)
			g.commentf("includes the default of network %s, because this label replaces the default on all networks",
				Printable(network))
		}
	}
}

// entryFor returns the narrowest entry that allows a connection from watch mode. If there is none, it returns why.
func (g *suggester) entryFor(c Connection) (e labels.AllowEntry, whyNot string) {
	switch {
	case !c.Watch:
		return e, "rejected by the enforced policy"
	case needsNoPort(c):
		e = labels.AllowEntry{Protocol: "udp", First: discardPort, Last: discardPort}
	case slices.Contains([]string{"tcp", "udp", "sctp"}, c.Protocol):
		if c.Port == 0 {
			return e, "the port 0 is invalid"
		}
		e = labels.AllowEntry{Protocol: c.Protocol, First: c.Port, Last: c.Port}
	}
	return g.entryForPeer(c, e)
}

// needsNoPort reports whether every entry for the peer allows the connection.
func needsNoPort(c Connection) bool { return c.PeerKind == denials.PeerQuery || c.Protocol == ping }

// EntryFor returns the narrowest entry that would allow the connection, or "" if no entry selects only its peer.
func (s Service) EntryFor(c Connection) string {
	var ports labels.AllowEntry
	if c.Port != 0 {
		ports = labels.AllowEntry{Protocol: c.Protocol, First: c.Port, Last: c.Port}
	}
	if e, whyNot := s.entryForPeer(c, ports); whyNot == "" {
		return e.String()
	}
	return ""
}

// entryForPeer completes an entry with the connection's peer. If that is not possible, it returns why.
func (s Service) entryForPeer(c Connection, e labels.AllowEntry) (_ labels.AllowEntry, whyNot string) {
	valid := true
	switch {
	case c.PeerKind == denials.PeerService && c.Client.Name == "":
		return e, "the service no longer exists"
	case c.PeerKind == denials.PeerService:
		e, valid = s.EntryForService(c.Client, e)
	case c.PeerKind == denials.PeerContainer:
		e.Kind = labels.PeerContainers
	case c.PeerKind == denials.PeerName, c.PeerKind == denials.PeerQuery:
		e, valid = EntryForName(c.Peer, e)
	default:
		return s.entryForAddress(c, e)
	}
	if !valid {
		return e, "no entry can contain this name"
	}
	return e, ""
}

func (s Service) entryForAddress(c Connection, e labels.AllowEntry) (_ labels.AllowEntry, whyNot string) {
	addr, err := netip.ParseAddr(c.Peer)
	e.Kind, e.Prefix = labels.PeerPrefix, netip.PrefixFrom(addr, addr.BitLen())
	switch {
	case err != nil || addr.Zone() != "" || !isWritable(labels.AllowTo, e): // both labels accept the same addresses
		return e, "no entry can contain this address"
	case c.Egress:
	case c.Network != "":
		return e, "the owner of this overlay address is unknown"
	case !s.publishes(c):
		return e, "the port is not published"
	case c.Masqueraded:
		return e, "SNAT hides the client's address"
	}
	// The published ports of a list without a prefix are open, so their clients never need an entry.
	return e, ""
}

// addObserved adds entries for the connections that the list does not allow. Wider entries come first, because they
// can make narrower entries unnecessary.
func (g *suggester) addObserved(connections []Connection) {
	g.addWithoutRanges(connections, func(c Connection) bool { return c.Port == 0 && !needsNoPort(c) },
		"%s allows all protocols, because one without ports was used")
	g.addRanges(slices.DeleteFunc(slices.Clone(connections),
		func(c Connection) bool { return c.Port == 0 || needsNoPort(c) }))
	g.addWithoutRanges(connections, needsNoPort, "%s was only looked up or pinged: the entry uses the discard port")
}

// addWithoutRanges adds an entry and a comment about its peer for each selected connection that is not allowed yet.
func (g *suggester) addWithoutRanges(connections []Connection, selected func(Connection) bool, comment string) {
	for _, c := range connections {
		if !selected(c) || len(g.entries) == labels.MaxAllowEntries || g.allows(c) {
			continue
		}
		if e, whyNot := g.entryFor(c); whyNot == "" {
			g.entries = append(g.entries, e)
			g.commentf(comment, e.Peer())
		}
	}
}

// addRanges adds entries for connections to ports. If the list cannot hold all of them, the peers with the most
// connections come first.
func (g *suggester) addRanges(connections []Connection) {
	observed := map[labels.AllowEntry]observedPorts{}
	for _, c := range connections {
		if e, whyNot := g.entryFor(c); whyNot == "" && !g.allows(c) {
			e.First, e.Last = 0, 0
			observed[e] = observedPorts{append(observed[e].ports, c.Port), observed[e].count + c.Count}
		}
	}
	peers := slices.SortedFunc(maps.Keys(observed), func(a, b labels.AllowEntry) int {
		return cmp.Or(cmp.Compare(observed[b].count, observed[a].count), cmp.Compare(a.String(), b.String()))
	})
	room := labels.MaxAllowEntries - len(g.entries)
	peers = peers[:min(len(peers), room)]
	var added []labels.AllowEntry
	for i, e := range peers {
		ranges := portRanges(e, observed[e].ports)
		if reserved := len(peers) - i - 1; len(ranges) > min(maxRanges, room-len(added)-reserved) {
			e.First, e.Last = ranges[0].First, ranges[len(ranges)-1].Last
			g.commentf("%s also covers unused ports between %d observed ports or ranges: check for a port scan", e,
				len(ranges))
			ranges = []labels.AllowEntry{e}
		}
		added = append(added, ranges...)
	}
	slices.SortFunc(added, func(a, b labels.AllowEntry) int {
		return cmp.Or(cmp.Compare(a.Peer(), b.Peer()), cmp.Compare(a.Protocol, b.Protocol),
			cmp.Compare(a.First, b.First))
	})
	g.entries = append(g.entries, added...)
}

// portRanges returns a copy of the entry for each run of consecutive ports.
func portRanges(e labels.AllowEntry, ports []uint16) (ranges []labels.AllowEntry) {
	for _, port := range slices.Compact(slices.Sorted(slices.Values(ports))) {
		if last := len(ranges) - 1; last >= 0 && ranges[last].Last == port-1 {
			ranges[last].Last = port
			continue
		}
		e.First, e.Last = port, port
		ranges = append(ranges, e)
	}
	return ranges
}

// explainOmitted adds a comment for each peer and reason whose connections remain denied.
func (g *suggester) explainOmitted(connections []Connection, allows func(Connection) bool) {
	type omission struct{ peer, why string }
	var order []omission
	ports := map[omission][]string{}
	for _, c := range connections {
		if allows(c) {
			continue
		}
		_, whyNot := g.entryFor(c)
		o := omission{Printable(c.Peer), cmp.Or(whyNot, "the list is full")}
		switch {
		case c.Egress:
			o.peer = "to " + o.peer
		case c.PeerKind == denials.PeerContainer:
			o.peer = "from container " + o.peer
		default:
			o.peer = "from " + o.peer
		}
		if ports[o] == nil {
			order = append(order, o)
		}
		if port := describePort(c); !slices.Contains(ports[o], port) {
			ports[o] = append(ports[o], port)
		}
	}
	for _, o := range order[:min(len(order), maxComments)] {
		shown := ports[o]
		if len(shown) > maxRanges {
			shown = append(shown[:maxRanges], fmt.Sprintf("%d more", len(shown)-maxRanges))
		}
		g.commentf("not included: %s (%s): %s", o.peer, strings.Join(shown, ", "), o.why)
	}
	if len(order) > maxComments {
		g.commentf("not included: %d more peers: see netctl allow refused", len(order)-maxComments)
	}
}

func describePort(c Connection) string {
	switch {
	case c.PeerKind == denials.PeerQuery:
		return "DNS query"
	case c.Protocol == ping:
		return "ping"
	case c.Port == 0:
		return "protocol " + Printable(c.Protocol)
	}
	return fmt.Sprintf("%d/%s", c.Port, Printable(c.Protocol))
}

// Printable shortens text that a task can choose, and quotes it unless it is a single word of printable ASCII.
func Printable(text string) string {
	text = text[:min(len(text), maxPeerBytes)]
	if text == "" || strings.ContainsFunc(text, func(r rune) bool { return r <= ' ' || r > '~' }) {
		return strconv.QuoteToASCII(text)
	}
	return text
}
