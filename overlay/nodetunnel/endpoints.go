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
	// One in longAttemptEvery fast attempts lasts for pathTimeout, because the link may be slower than last measured.
	longAttemptEvery = 5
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
	// received is Entry.Received as of the last step.
	received int64
	// shortest is the shortest round trip to the working endpoint, or 0 before the first reply.
	shortest time.Duration
	failback failback
}

func (d *dialer) sight(at netip.AddrPort) {
	if !slices.Contains(d.sighted, at) {
		d.sighted = append([]netip.AddrPort{at}, d.sighted[:min(len(d.sighted), maxSightings-1)]...)
	}
}

// dial returns the changes that try the next endpoint of a silent peer.
func (s *Paths) dial(now time.Time, p *peer, entry Entry, allowed []netip.Addr) []Change {
	receives := entry.Received > p.received
	p.endpoint, p.received = entry.Endpoint, entry.Received
	if entry.Live && now.Sub(p.heard) <= p.timeout() {
		p.sighted, p.attempts, p.next = nil, 0, time.Time{}
		if other := p.follow(now, cmp.Or(entry.Endpoint, p.working)); other.IsValid() {
			p.urgent = true
			return []Change{{Key: p.Key, Endpoint: other}}
		}
		return nil
	}
	// Handshakes that cross each other both fail, so the two nodes use different intervals.
	waitsLonger := s.cfg.Number < p.Number
	if receives { // a handshake is in progress, or a full queue has dropped the probes
		p.next = now.Add(pathTimeout)
		if waitsLonger {
			p.next = now.Add(slowInterval)
		}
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
	unfinished := entry.Received > 0 && !entry.Live
	if unfinished { // the peer's handshake came from this endpoint
		p.endpoint = entry.Endpoint
	}
	p.attempts++
	p.urgent = true
	change := Change{Key: p.Key, Endpoint: p.endpoint, Allow: allowed}
	if p.attempts > fastAttempts && (p.relay != nil || !s.carries(p) || !p.working.IsValid() && len(s.direct) > 0) {
		p.next = now.Add(slowInterval)
		return []Change{change}
	}
	p.next, p.received = now.Add(fastInterval), 0
	if p.attempts%longAttemptEvery == 0 || 2*p.delay > fastInterval || unfinished {
		p.next = now.Add(pathTimeout)
	}
	if waitsLonger {
		p.next = p.next.Add(StepInterval)
	}
	return []Change{{Key: p.Key, Remove: true}, change}
}
