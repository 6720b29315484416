package netview

import (
	"fmt"
	"slices"
	"strings"

	"shoal/dataplane/livetrace"
	"shoal/dataplane/trace"
	"shoal/node/diag"
)

// compareLive finds the planned path that the packet took, and the first difference from it. blind lists the nodes that
// did not watch.
func compareLive(l *diag.Live, paths []trace.Path, blind []string) {
	for i, p := range paths {
		if liveMatches(l, p) {
			l.PathNumber = i + 1
			l.Differs = liveDifference(l, p, blind)
			return
		}
	}
	for i, p := range paths {
		if node, _, _ := strings.Cut(p.At, "/"); slices.Contains(blind, node) {
			l.PathNumber = i + 1
			l.Differs = "the packet could not be captured on " + node
			return
		}
	}
	l.Differs = "the packet was not seen on any interface"
	if n := len(l.Sightings); n > 0 {
		at := l.Sightings[n-1]
		l.Differs = fmt.Sprintf("the packet was last seen at %s on %s, addressed to %s: no expected path ends there",
			at.Where, at.Link, at.Dst)
	}
}

// liveMatches reports whether what was seen of the packet fits the end of the path: it arrived there, or it could not.
func liveMatches(l *diag.Live, p trace.Path) bool {
	switch p.Verdict {
	case trace.Delivered, trace.Refused, trace.LeftCluster:
		if slices.ContainsFunc(l.Sightings,
			func(at diag.Sighting) bool { return at.Where == p.At && at.Dst == p.Dst && !at.InVXLAN() }) {
			return true
		}
		if p.OnLAN && l.Outcome == string(livetrace.NoAnswer) { // without a response to ARP, the packet is never sent
			return true
		}
		// If the sender's own kernel refuses the packet, or answers a ping, no link sees it.
		return len(l.Sightings) == 0 && (p.Verdict == trace.Refused && l.Outcome == string(livetrace.Refused) ||
			p.Dst.Addr().IsLoopback() && l.Outcome == string(livetrace.Answered))
	case trace.NoRoute, trace.Dropped:
		return l.Outcome == string(livetrace.NoRoute) || l.Outcome == string(livetrace.NoAnswer)
	}
	return false
}

// liveDifference returns how the packet differed from the path, "" if it did not.
func liveDifference(l *diag.Live, p trace.Path, blind []string) string {
	last := ""
	for _, h := range p.Hops {
		node, _, _ := strings.Cut(h.Where, "/")
		// The programs of the data path ebpf do the work of the routing mesh without its namespace.
		passed := (p.Verdict == trace.Delivered || p.Denial != nil) && h.Where == node+"/"+meshName
		if h.Where == last || passed || slices.Contains(blind, node) || len(l.Sightings) == 0 {
			continue
		}
		last = h.Where
		if !slices.ContainsFunc(l.Sightings, func(at diag.Sighting) bool { return at.Where == h.Where }) {
			return fmt.Sprintf("the packet was not seen at %s, which is on the expected path", h.Where)
		}
	}
	viaGateway := slices.ContainsFunc(p.Hops, func(h trace.Hop) bool { return h.Table == trace.OutboundTable })
	for _, at := range l.Sightings {
		leaves := p.Verdict == trace.LeftCluster && at.Where == p.At && at.Out && !at.InVXLAN()
		if viaGateway && leaves && at.Src.Addr() != p.Src {
			return fmt.Sprintf("the packet left %s from %s instead of %s", p.At, at.Src.Addr(), p.Src)
		}
		if at.Where == p.At && at.Dst == p.Dst && p.Src.IsValid() && p.Verdict == trace.Delivered &&
			at.Src.Addr() != p.Src {
			return fmt.Sprintf("%s sees the client address %s instead of %s", p.At, at.Src.Addr(), p.Src)
		}
	}
	return verdictDiffers(p, l.Outcome)
}

// verdictDiffers compares the sender's result with the planned verdict, and returns "" if they match.
func verdictDiffers(p trace.Path, outcome string) string {
	var expected []livetrace.Outcome
	switch p.Verdict {
	case trace.Delivered: // a datagram without an answer differs too
		expected = []livetrace.Outcome{livetrace.Connected, livetrace.Answered}
		if outcome == string(livetrace.NoAnswer) {
			return fmt.Sprintf("the packet arrived at %s, but the sender received no reply", p.At)
		}
	case trace.Refused:
		expected = []livetrace.Outcome{livetrace.Refused}
		// A lost gateway rejects all but TCP with ICMP. A UDP socket reports that as no route, and a ping ignores it.
		if n := len(p.Hops); n > 0 && p.Hops[n-1].Table == trace.OutboundTable {
			expected = append(expected, livetrace.NoRoute)
			if p.Dst.Port() == 0 {
				expected = append(expected, livetrace.NoAnswer)
			}
		}
	case trace.NoRoute:
		expected = []livetrace.Outcome{livetrace.NoRoute, livetrace.NoAnswer}
	default:
		return ""
	}
	if slices.Contains(expected, livetrace.Outcome(outcome)) {
		return ""
	}
	return fmt.Sprintf("expected %q, but the result at the sender was %q", p.Verdict, outcome)
}

// meshName is the name of the namespace that balances published ports, in paths and sightings.
const meshName = "routing mesh"
