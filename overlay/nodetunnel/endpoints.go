package nodetunnel

import (
	"cmp"
	"net/netip"
	"slices"
	"time"
)

const (
	// WireGuard repeats a handshake only every five seconds, and keeps a dead session for fifteen. A fast attempt
	// avoids both delays by re-creating the entry.
	fastInterval = 1400 * time.Millisecond
	// fastAttempts is the number of fast attempts for a peer whose traffic does not depend on the direct path.
	fastAttempts = 16
	// slowInterval lets WireGuard send one handshake to each endpoint.
	slowInterval = 6 * time.Second
)

var carrierGradeNAT = netip.MustParsePrefix("100.64.0.0/10")

// IsPrivate reports whether an address is reserved for private networks or for carrier-grade NAT.
func IsPrivate(addr netip.Addr) bool { return addr.IsPrivate() || carrierGradeNAT.Contains(addr) }

// dialer is the state of the search for a peer's endpoint.
type dialer struct {
	// endpoint is the entry's current endpoint, working is the last that worked, and best is the first candidate.
	endpoint, working, best netip.AddrPort
	sighted                 []netip.AddrPort // the newest first
	attempts                int
	next                    time.Time
}

func (d *dialer) sight(at netip.AddrPort) {
	if !slices.Contains(d.sighted, at) {
		d.sighted = append([]netip.AddrPort{at}, d.sighted[:min(len(d.sighted), maxSightings-1)]...)
	}
}

// dial returns the changes that try the next endpoint of a silent peer.
func (s *Paths) dial(now time.Time, p *peer, entry Entry, allowed []netip.Addr) []Change {
	p.endpoint = entry.Endpoint
	if entry.Live && now.Sub(p.heard) <= pathTimeout {
		p.working, p.sighted, p.attempts = cmp.Or(entry.Endpoint, p.working), nil, 0
		return nil
	}
	if now.Before(p.next) {
		return nil
	}
	var candidates []netip.AddrPort
	for _, at := range slices.Concat([]netip.AddrPort{p.working}, p.Endpoints, p.sighted) {
		if at.IsValid() && !slices.Contains(candidates, at) {
			candidates = append(candidates, at)
		}
	}
	if len(candidates) == 0 {
		return nil
	}
	// The best endpoint gets every second attempt, because a peer usually returns at its previous address.
	p.endpoint, p.best = candidates[0], candidates[0]
	if others := candidates[1:]; p.attempts%2 == 1 && len(others) > 0 {
		p.endpoint = others[p.attempts/2%len(others)]
	}
	p.attempts++
	p.urgent = true
	change := Change{Key: p.Key, Endpoint: p.endpoint, Allow: allowed}
	if p.attempts > fastAttempts && (p.relay != nil || !s.carries(p) || !p.working.IsValid() && len(s.direct) > 0) {
		p.next = now.Add(slowInterval)
		return []Change{change}
	}
	// Handshakes that cross each other both fail, so the two nodes use different intervals.
	p.next = now.Add(fastInterval)
	if s.cfg.Number < p.Number {
		p.next = p.next.Add(StepInterval)
	}
	return []Change{{Key: p.Key, Remove: true}, change}
}
