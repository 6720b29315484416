package nodetunnel

import (
	"net/netip"
	"time"
)

const (
	// failbackDelay is the time before the first attempt to return to an endpoint. It doubles with each attempt.
	failbackDelay = 2 * time.Second
	// failbackAttempts is limited, because a failed attempt can lose packets for one step.
	failbackAttempts = 10
)

// failback is the state of the return to a faster endpoint. After an outage, the first endpoint that responds may be
// the peer's address in another VPN, and WireGuard would keep it indefinitely.
type failback struct {
	endpoint  netip.AddrPort
	roundTrip time.Duration
	attempts  int
	// next is the time of the next attempt. began is zero unless an attempt awaits its result.
	next, began time.Time
}

// follow records the endpoint of a working path. It returns the endpoint to use instead, or the zero value.
func (p *peer) follow(now time.Time, current netip.AddrPort) netip.AddrPort {
	f := &p.failback
	if !f.began.IsZero() && !p.heard.After(f.began) { // a packet from the peer would have set the endpoint
		if now.Sub(f.began) < f.roundTrip+StepInterval/2 {
			return netip.AddrPort{}
		}
		f.began = time.Time{}
		return p.working
	}
	f.began = time.Time{}
	if current != p.working {
		if p.shortest > 0 {
			*f = failback{endpoint: p.working, roundTrip: p.shortest, next: now.Add(failbackDelay)}
		}
		p.working, p.shortest = current, 0
	}
	slower := f.endpoint.IsValid() && f.endpoint.Addr() != current.Addr() && p.shortest > f.roundTrip
	if !slower || !IsPrivate(current.Addr()) || f.attempts == failbackAttempts || now.Before(f.next) {
		return netip.AddrPort{}
	}
	f.attempts++
	f.began, f.next = now, now.Add(failbackDelay<<f.attempts)
	return f.endpoint
}
