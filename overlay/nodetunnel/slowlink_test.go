package nodetunnel

import (
	"net/netip"
	"slices"
	"testing"
	"time"
)

func vpnEndpoint(n uint32) netip.AddrPort {
	return netip.AddrPortFrom(netip.AddrFrom4([4]byte{100, 64, 0, byte(n)}), 7949)
}

// linkEnd is a node with one WireGuard peer. Handshakes and sessions are identified by numbers.
type linkEnd struct {
	Paths
	Entry
	other                       *linkEnd
	initiated, offered, session int
	lastHandshake               time.Time
	removals                    int
}

// slowLink imitates WireGuard between two nodes. Unlike in network, handshakes take time and can cross each other.
type slowLink struct {
	now  time.Time
	ends [2]*linkEnd
	// public and vpn are the one-way delays of the two routes. A route with the delay 0 is down.
	public, vpn time.Duration
	arrivals    map[time.Time][]func()
	handshakes  int
}

func newSlowLink(public time.Duration) *slowLink {
	l := &slowLink{
		now: time.Unix(1e9, 0), ends: [2]*linkEnd{{}, {}}, public: public, arrivals: map[time.Time][]func(){},
	}
	for i, e := range l.ends {
		n := uint32(2 - i)
		e.other = l.ends[1-i]
		e.Configure(Config{Number: uint32(i + 1), Tunneled: true, Peers: []Peer{{
			Number: n, Key: keyOf(n), Probe: probeAddr(n), Addrs: []netip.Addr{nodeAddr(n)},
			Endpoints: []netip.AddrPort{publicEndpoint(n), vpnEndpoint(n)},
		}}})
	}
	return l
}

// transmit sends a packet. If the receiver accepts it, the receiver roams to the sender's address and calls handle.
func (l *slowLink) transmit(from *linkEnd, accept func() bool, handle func()) {
	delay, source := l.public, publicEndpoint(from.cfg.Number)
	if IsPrivate(from.Endpoint.Addr()) {
		delay, source = l.vpn, vpnEndpoint(from.cfg.Number)
	}
	if delay == 0 {
		return
	}
	at := l.now.Add(delay)
	l.arrivals[at] = append(l.arrivals[at], func() {
		if accept() {
			from.other.Endpoint = source
			from.other.Received++
			handle()
		}
	})
}

func (l *slowLink) send(from *linkEnd, p Probe) {
	to, id := from.other, from.session
	if id != 0 {
		l.transmit(from, func() bool { return id == to.session || id == to.offered }, func() {
			to.session, to.Live, p.Peer = id, true, from.cfg.Number
			to.Receive(l.now, p)
			if !p.Reply {
				p.Reply = true
				l.send(to, p)
			}
		})
		return
	}
	if l.now.Sub(from.lastHandshake) < 5*time.Second {
		return
	}
	l.handshakes++
	id, from.initiated, from.lastHandshake = l.handshakes, l.handshakes, l.now
	l.transmit(from, func() bool { return true }, func() {
		to.initiated, to.offered, to.lastHandshake = 0, id, l.now
		l.transmit(to, func() bool { return from.initiated == id }, func() {
			from.session, from.Live = id, true
			l.send(from, p)
		})
	})
}

// run advances the time, and returns how long either node reported the path as down.
func (l *slowLink) run(d time.Duration) (down time.Duration) {
	for range d / tick {
		l.now = l.now.Add(tick)
		for _, arrive := range l.arrivals[l.now] {
			arrive()
		}
		for i, e := range l.ends {
			if (time.Duration(l.now.UnixNano())+time.Duration(3*i)*tick)%StepInterval == 0 {
				l.step(e)
			}
		}
		if slices.ContainsFunc(l.ends[:], func(e *linkEnd) bool { return !e.List()[0].Up }) {
			down += tick
		}
	}
	return down
}

func (l *slowLink) step(e *linkEnd) {
	changes, probes := e.Step(l.now, Entries{keyOf(e.other.cfg.Number): e.Entry})
	for _, c := range changes {
		if c.Remove {
			*e = linkEnd{Paths: e.Paths, other: e.other, removals: e.removals + 1}
		}
		if c.Endpoint.IsValid() {
			e.Endpoint = c.Endpoint
		}
	}
	for _, p := range probes {
		l.send(e, p)
	}
}

func TestHandshakeFinishesOnASlowLink(t *testing.T) {
	for delay := tick; delay <= 1500*time.Millisecond; delay += tick {
		l := newSlowLink(delay)
		for _, event := range []string{"the start", "an outage"} {
			if down := l.run(2 * time.Minute); down > 30*time.Second {
				t.Errorf("round trip %s: the path was down for %s after %s", 2*delay, down, event)
			}
			l.public = 0
			l.run(time.Minute)
			l.public = delay
		}
	}
}

func TestFullQueueKeepsThePath(t *testing.T) {
	l := newSlowLink(tick)
	l.run(30 * time.Second)
	before := l.ends[0].removals + l.ends[1].removals
	var down time.Duration
	for _, delay := range []time.Duration{time.Second, 0, time.Second, tick} { // a full queue also drops packets
		l.public = delay
		down += l.run(5 * time.Second)
	}
	if removals := l.ends[0].removals + l.ends[1].removals - before; down > 0 || removals > 0 {
		t.Errorf("the path was down for %s, and %d entries were removed", down, removals)
	}
}

func TestPathLeavesASlowerVPN(t *testing.T) {
	for _, c := range []struct {
		name        string
		public, vpn time.Duration
		want        netip.AddrPort
	}{
		{"slower VPN", 2 * tick, 3 * tick, publicEndpoint(2)},
		{"faster VPN", 2 * tick, tick, vpnEndpoint(2)},
		{"only the VPN returns", 0, 3 * tick, vpnEndpoint(2)},
	} {
		l := newSlowLink(2 * tick)
		l.run(30 * time.Second)
		l.public, l.vpn = 0, c.vpn
		l.run(20 * time.Second)
		if got := l.ends[0].peers[0].working; got != vpnEndpoint(2) {
			t.Fatalf("%s: the path uses %s during the outage", c.name, got)
		}
		l.public = c.public
		if down := l.run(90 * time.Second); down > 0 || l.ends[0].Endpoint != c.want {
			t.Errorf("%s: the path uses %s, and was down for %s", c.name, l.ends[0].Endpoint, down)
		}
	}
}
