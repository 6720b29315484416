package httpproxy

import (
	"context"
	"encoding/binary"
	"errors"
	"maps"
	"math"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"shoal/dataplane/lb"
)

const (
	// startTimeout is how long a request waits for a task that is starting.
	startTimeout = 30 * time.Second
	// stickyMax limits the clients that one pool remembers.
	stickyMax = 1 << 16
)

var (
	errNoUpstream  = errors.New("the service has no ready task")
	errPoolRemoved = errors.New("the route has changed")
)

// pool balances requests across the upstreams of a Pool.
type pool struct {
	// usable is set while an upstream can take a request.
	usable atomic.Bool

	// mu also guards the mutable fields of the upstreams.
	mu         sync.Mutex
	spec       *Pool
	upstreams  []*upstream
	emptySince time.Time
	removed    bool
	// changed is closed and replaced when waiting requests should check the upstreams again.
	changed chan struct{}
	turn    int
	sticky  map[netip.Addr]affinity
}

type affinity struct {
	upstream *upstream
	until    time.Time
}

func newPool() *pool {
	return &pool{changed: make(chan struct{}), emptySince: time.Now(), sticky: map[netip.Addr]affinity{}}
}

// update applies a new specification. The upstreams that remain keep their connections.
func (p *pool) update(spec *Pool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	old := map[netip.AddrPort]*upstream{}
	for _, u := range p.upstreams {
		old[u.addr] = u
	}
	if len(p.upstreams) > 0 {
		p.emptySince = time.Now()
	}
	p.spec, p.upstreams = spec, nil
	for _, next := range spec.Upstreams {
		u := old[next.Addr]
		if u == nil || u.draining() && !next.Draining {
			u = newUpstream(p, next.Addr, spec.H2C)
		}
		delete(old, next.Addr)
		if u.spec = next; next.Draining {
			u.drain()
		}
		p.upstreams = append(p.upstreams, u)
	}
	for _, u := range old {
		u.abort()
	}
	p.announce()
}

// remove ends a pool whose route was removed, or has another port or protocol now. Its tasks may still run, so their
// requests can finish.
func (p *pool) remove() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, u := range p.upstreams {
		u.drain()
		time.AfterFunc(p.spec.Drain, u.abort)
	}
	p.removed, p.upstreams = true, nil
	p.announce()
}

// announce wakes the waiting requests. The caller holds mu.
func (p *pool) announce() {
	p.usable.Store(slices.ContainsFunc(p.upstreams, (*upstream).usable))
	close(p.changed)
	p.changed = make(chan struct{})
}

// acquire returns an upstream for a request, and waits if one is expected soon. It avoids the upstreams that have
// already failed the request. The caller must release the upstream.
func (p *pool) acquire(ctx context.Context, client netip.Addr, began time.Time, failed []netip.AddrPort) (
	*upstream, error,
) {
	for {
		p.mu.Lock()
		limit := began.Add(p.spec.Drain + startTimeout)
		u := p.pick(client, failed)
		if u != nil && time.Until(limit) > 0 {
			u.active++
			p.mu.Unlock()
			return u, nil
		}
		deadline, reason := p.expectation(limit)
		changed := p.changed
		p.mu.Unlock()
		if time.Until(deadline) <= 0 {
			return nil, reason
		}
		select {
		case <-changed:
		case <-time.After(time.Until(deadline)):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// expectation returns until when an upstream may become usable, at most limit, and why none is usable now. A service
// that has been without tasks for long therefore fails its requests immediately.
func (p *pool) expectation(limit time.Time) (deadline time.Time, reason error) {
	if p.removed {
		return deadline, errPoolRemoved
	}
	reason = errNoUpstream
	if p.spec.Stopped {
		return deadline, reason
	}
	if len(p.upstreams) == 0 {
		deadline = p.emptySince.Add(startTimeout)
	}
	for _, u := range p.upstreams {
		switch {
		case u.draining(): // a stop-first update starts the replacement afterwards
			deadline = limit
		case u.failure != nil:
			if reason = u.failure; u.expectedUntil.After(deadline) {
				deadline = u.expectedUntil
			}
		}
	}
	if deadline.After(limit) {
		return limit, reason
	}
	return deadline, reason
}

// pick selects an upstream, or returns nil. The caller holds mu.
func (p *pool) pick(client netip.Addr, failed []netip.AddrPort) *upstream {
	// rank orders the upstreams by preference. Only those with the lowest rank are candidates.
	const unusable = 3
	rank := func(u *upstream) int {
		switch {
		case !u.usable():
			return unusable
		case slices.Contains(failed, u.addr):
			return 2
		case u.spec.Backup:
			return 1
		}
		return 0
	}
	best := unusable
	for _, u := range p.upstreams {
		if best = min(best, rank(u)); best == 0 {
			break
		}
	}
	candidate := func(u *upstream) bool { return rank(u) == best }
	switch {
	case best == unusable:
		return nil
	case p.spec.Sticky == 0:
		return p.balance(client, candidate)
	}
	now, known := time.Now(), p.sticky[client]
	if known.upstream == nil || now.After(known.until) || !candidate(known.upstream) {
		known.upstream = p.balance(client, candidate)
	}
	p.remember(now, client, known.upstream)
	return known.upstream
}

func (p *pool) remember(now time.Time, client netip.Addr, u *upstream) {
	if _, known := p.sticky[client]; !known && len(p.sticky) >= stickyMax {
		// Expired entries go first. Random entries then make enough room to pay for this pass.
		maps.DeleteFunc(p.sticky, func(_ netip.Addr, a affinity) bool { return now.After(a.until) })
		maps.DeleteFunc(p.sticky, func(netip.Addr, affinity) bool { return len(p.sticky) > stickyMax*7/8 })
	}
	p.sticky[client] = affinity{u, now.Add(p.spec.Sticky)}
}

// balance returns the candidate with the highest score under the pool's algorithm.
func (p *pool) balance(client netip.Addr, candidate func(*upstream) bool) (chosen *upstream) {
	p.turn++
	highest, total := math.Inf(-1), 0.0
	for i := range p.upstreams {
		u := p.upstreams[(i+p.turn)%len(p.upstreams)] // equal scores take turns
		if !candidate(u) {
			continue
		}
		var score float64
		weight := float64(max(u.spec.Weight, 1))
		switch p.spec.Algorithm {
		case lb.LeastConn, lb.WeightedLeastConn:
			score = -float64(u.active+1) / weight
		case lb.SourceHash, lb.Maglev: // weighted rendezvous hashing gives the same result on every node
			score = -weight / math.Log((float64(hashAddrs(client, u.addr.Addr())>>12)+0.5)/(1<<52))
		default: // smooth weighted round robin
			u.credit += weight
			score, total = u.credit, total+weight
		}
		if score > highest {
			chosen, highest = u, score
		}
	}
	chosen.credit -= total
	return chosen
}

// hashAddrs mixes two addresses with the finalizer of SplitMix64. It has no seed, so all nodes agree.
func hashAddrs(a, b netip.Addr) (h uint64) {
	for _, raw := range [][16]byte{a.As16(), b.As16()} {
		for _, half := range [][]byte{raw[:8], raw[8:]} {
			h = (h ^ binary.BigEndian.Uint64(half)) + 0x9e3779b97f4a7c15
			h = (h ^ h>>30) * 0xbf58476d1ce4e5b9
			h = (h ^ h>>27) * 0x94d049bb133111eb
			h ^= h >> 31
		}
	}
	return h
}
