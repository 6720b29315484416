package nodetunnel

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"shoal/overlay/wireguard"
)

// StepInterval is the longest time between two calls of Step.
const StepInterval = 500 * time.Millisecond

const (
	// probeInterval is a little less than two steps, so that a probe is due in every second step.
	probeInterval = 900 * time.Millisecond
	// recent is the age up to which the last probe may have been the latest that the peer sent.
	recent = 1500 * time.Millisecond
	// pathTimeout tolerates two lost probes in each direction.
	pathTimeout = 3200 * time.Millisecond
	// timeoutRoundTrips is the timeout of a slow path, on which a full queue both delays and drops probes.
	timeoutRoundTrips = 6
)

// Config describes a node and its peers.
type Config struct {
	Number   uint32
	Tunneled bool
	// OnPrivateNetwork is set if the host has a private address. Other hosts do not try private endpoints, because
	// hosting providers report such packets as network scans.
	OnPrivateNetwork bool
	Peers            []Peer
}

// Paths is the state of a node's paths. The zero value has no peers.
type Paths struct {
	cfg              Config
	peers            []*peer // sorted by number
	started, stepped time.Time
	probed           time.Time
	direct           Set
	round            int
}

type peer struct {
	Peer
	dialer
	// heard is the time of the last packet on the direct path. confirmed is the time of the last evidence that the
	// peer uses that path, or is about to. measured is the time of the last reply on the selected path.
	heard, confirmed, measured time.Time
	roundTrip                  time.Duration
	reaches                    Set
	direct                     bool
	relay                      *peer
	// urgent requests a probe in the next step.
	urgent bool
	// delay is the longest recent round trip, up to pathTimeout.
	delay time.Duration
}

// timeout returns how long the peer may be silent.
func (p *peer) timeout() time.Duration { return max(pathTimeout, timeoutRoundTrips*p.delay) }

// Configure replaces the peers. Known peers keep their paths.
func (s *Paths) Configure(cfg Config) {
	peers := make([]*peer, 0, len(cfg.Peers))
	for _, next := range cfg.Peers {
		p := s.peer(next.Number)
		if p == nil || p.Key != next.Key {
			p = &peer{}
		}
		if !slices.Equal(p.Endpoints, next.Endpoints) {
			p.attempts = 0
		}
		p.Peer = next
		peers = append(peers, p)
	}
	slices.SortFunc(peers, func(a, b *peer) int { return cmp.Compare(a.Number, b.Number) })
	s.cfg, s.peers = cfg, peers
}

func (s *Paths) peer(number uint32) *peer {
	i, found := slices.BinarySearchFunc(s.peers, number,
		func(p *peer, n uint32) int { return cmp.Compare(p.Number, n) })
	if !found {
		return nil
	}
	return s.peers[i]
}

// carries reports whether this node's own traffic to a peer uses the tunnel. Other peers exist only for relaying.
func (s *Paths) carries(p *peer) bool { return s.cfg.Tunneled || p.Tunneled }

// Receive processes a probe. It reports whether Step must run immediately, because the pair loses packets from the
// moment that one node changes the path until the other node follows.
func (s *Paths) Receive(now time.Time, probe Probe) (step bool) {
	p := s.peer(probe.Peer)
	if p == nil {
		return false
	}
	if elapsed := now.Sub(s.started) - probe.Sent; probe.Reply && probe.Kind != Hello && elapsed >= 0 {
		p.measured, p.roundTrip = now, elapsed
		p.delay = min(max(elapsed, p.delay/2), pathTimeout)
		if probe.Kind == Check && (p.shortest == 0 || elapsed < p.shortest) {
			p.shortest = elapsed
		}
	}
	if probe.Kind == Measure {
		return false
	}
	p.urgent = p.urgent || now.Sub(p.heard) > pathTimeout
	p.heard = now
	if probe.Reply && probe.Kind == Check || !probe.Reply && probe.Hears {
		p.confirmed, step = now, !p.direct
	}
	if !probe.Reply {
		step = step || p.Relay && !slices.Equal(p.reaches, probe.Direct)
		p.reaches = probe.Direct
		for _, sighting := range probe.Sightings {
			other, addr := s.peer(sighting.Number), sighting.Endpoint.Addr()
			if other != nil && addr.IsGlobalUnicast() && (s.cfg.OnPrivateNetwork || !IsPrivate(addr)) {
				other.sight(sighting.Endpoint)
			}
		}
	}
	return step || p.urgent
}

// Step selects the paths. The caller applies the changes in order, and then sends the probes.
func (s *Paths) Step(now time.Time, have Entries) (out []Change, probes []Probe) {
	if s.started.IsZero() {
		s.started = now
		s.adopt(now, have)
	}
	// Silence means nothing if this process was not running.
	paused := now.Sub(s.stepped) > recent
	s.stepped = now
	var direct Set
	var relays []*peer
	for _, p := range s.peers {
		if paused && p.direct {
			p.heard, p.confirmed = now, now
		}
		p.direct = now.Sub(p.confirmed) <= p.timeout()
		if p.direct {
			direct.add(p.Number)
		}
		if p.direct && p.Relay {
			relays = append(relays, p)
		}
	}
	want := map[wireguard.Key][]netip.Addr{}
	for _, p := range s.peers {
		p.relay = nil
		if !p.direct && s.carries(p) {
			p.relay = firstReaching(relays, p.Number)
		}
		next := cmp.Or(p.relay, p).Key
		want[p.Key] = append(want[p.Key], p.Probe)
		want[next] = append(want[next], p.Addrs...)
	}
	out = changes(have, want)
	for _, p := range s.peers {
		out = append(out, s.dial(now, p, have[p.Key], want[p.Key])...)
	}
	due := now.Sub(s.probed) >= probeInterval || !slices.Equal(direct, s.direct)
	s.direct = direct
	if due {
		s.probed = now
		s.round++
	}
	for _, p := range s.peers {
		if due || p.urgent {
			probes = append(probes, s.probes(now, p)...)
		}
		p.urgent = false
	}
	return out, probes
}

func firstReaching(relays []*peer, number uint32) *peer {
	for _, relay := range relays {
		if relay.reaches.has(number) {
			return relay
		}
	}
	return nil
}

// adopt continues the paths that an earlier process has selected, so that a restart loses no packet.
func (s *Paths) adopt(now time.Time, have Entries) {
	owners, byKey := have.owners(), map[wireguard.Key]*peer{}
	for _, p := range s.peers {
		byKey[p.Key], p.received = p, have[p.Key].Received
	}
	for _, p := range s.peers {
		switch next := byKey[owners[p.Addrs[0]]]; {
		case next == p:
			p.direct = have[p.Key].Live
		case next != nil:
			next.reaches.add(p.Number)
			p.measured = now
		}
	}
}

func (s *Paths) probes(now time.Time, p *peer) []Probe {
	probe := Probe{
		Peer: p.Number, Kind: Check, Sent: now.Sub(s.started), Hears: now.Sub(p.heard) <= recent, Direct: s.direct,
	}
	for i := range s.peers {
		other := s.peers[(i+s.round*maxSightings)%len(s.peers)]
		if !probe.Hears || len(probe.Sightings) == maxSightings {
			break
		}
		if other != p && other.direct && (p.Tunneled || other.Tunneled) && !p.reaches.has(other.Number) {
			probe.Sightings = append(probe.Sightings, Sighting{other.Number, other.working})
		}
	}
	out := []Probe{probe}
	if !p.direct || !p.reaches.has(s.cfg.Number) || now.Sub(p.measured) > recent {
		probe.Kind = Hello
		out = append(out, probe)
	}
	if p.relay != nil {
		out = append(out, Probe{Peer: p.Number, Kind: Measure, Sent: probe.Sent})
	}
	return out
}

// Path describes the path to a peer.
type Path struct {
	// Relay is 0 unless the path is relayed.
	Peer, Relay uint32
	Up          bool
	Endpoint    netip.AddrPort
	RoundTrip   time.Duration
}

// List returns the paths that carry this node's own traffic, as of the last step.
func (s *Paths) List() (out []Path) {
	for _, p := range s.peers {
		path := Path{Peer: p.Number, Up: p.direct, Endpoint: p.endpoint}
		if !p.direct {
			path.Endpoint = cmp.Or(p.best, p.endpoint)
		}
		if p.relay != nil {
			path.Relay, path.Up = p.relay.Number, s.stepped.Sub(p.measured) <= p.timeout()
		}
		if path.Up {
			path.RoundTrip = p.roundTrip
		}
		if s.carries(p) {
			out = append(out, path)
		}
	}
	return out
}
