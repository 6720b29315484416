package gossip

import (
	"sync"
	"sync/atomic"
	"time"
)

const (
	// delayHalfLife is how fast a node forgets a delay.
	delayHalfLife = 10 * time.Second
	// A timeout grows by delayFactor times the recent delay, up to stretchMax.
	delayFactor, stretchMax = 4, 15 * time.Second
)

// delays is the longest recent time for which this process or another member has waited for a CPU. Timeouts grow with
// it, because a request that is abandoned and repeated adds to the load.
type delays struct {
	members atomic.Int64 // the number of other members

	mu      sync.Mutex
	longest time.Duration
	since   time.Time
}

func (d *delays) add(delay time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if delay > d.recent() {
		d.longest, d.since = min(delay, stretchMax/delayFactor), time.Now()
	}
}

// recent returns the longest delay, halved for each half-life since then. The caller holds mu.
func (d *delays) recent() time.Duration {
	return d.longest >> uint64(time.Since(d.since)/delayHalfLife)
}

// stretch returns the current value of a timeout.
func (d *delays) stretch(timeout time.Duration) time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	return timeout + delayFactor*d.recent()
}

// awaitOnTime reports whether done is closed within a timeout. The time for which this process is late does not count.
func (g *Gossip) awaitOnTime(done <-chan struct{}, timeout time.Duration) bool {
	const steps = 4
	for range steps {
		due := time.Now().Add(timeout / steps)
		select {
		case <-done:
			return true
		case <-g.ctx.Done():
			return false
		case <-time.After(timeout / steps):
			g.net.delays.add(time.Since(due))
		}
	}
	return false
}

// streamTimeout returns the current time limit for a connection attempt, or for a request with its response.
func (t *transport) streamTimeout() time.Duration {
	if t.isCongested() { // a node that all others query is far slower than the probes show
		return t.cfg.Profile.StreamTimeout + stretchMax
	}
	return t.delays.stretch(t.cfg.Profile.StreamTimeout)
}

// streamTimeoutTo extends streamTimeout by the time that a new stream to a distant address takes.
func (t *transport) streamTimeoutTo(addr string) time.Duration {
	return t.streamTimeout() + streamRoundTrips*t.roundTrips.Longest(addr)
}

// IsOverloaded reports whether this process or a member was recently delayed by more than a probe interval.
func (g *Gossip) IsOverloaded() bool {
	return g.net.delays.stretch(0) > delayFactor*g.pace.ProbeInterval
}

// congestedMembersMin is the size from which the changes of other members cause most of a node's work.
const congestedMembersMin = 10

// IsCongested reports whether a large cluster shows the first signs of an overload, so that work should be batched.
func (g *Gossip) IsCongested() bool { return g.net.isCongested() }

func (t *transport) isCongested() bool {
	return t.delays.members.Load() >= congestedMembersMin && t.delays.stretch(0) > t.cfg.Profile.GossipInterval
}

// probeBackoff returns the pause after a late probe in a congested cluster. Such a probe costs three indirect probes
// and often a TLS handshake, so probing at the full rate would sustain the congestion.
func (g *Gossip) probeBackoff() time.Duration {
	if !g.IsCongested() {
		return 0
	}
	return min(g.net.delays.stretch(0), 2*busyIntervals*g.pace.ProbeInterval)
}
