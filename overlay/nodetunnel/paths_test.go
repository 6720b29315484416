package nodetunnel

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"reflect"
	"slices"
	"testing"
	"time"

	"shoal/overlay/wireguard"
)

const tick = 50 * time.Millisecond

func nodeAddr(n uint32) netip.Addr  { return netip.AddrFrom4([4]byte{198, 19, 0, byte(n)}) }
func probeAddr(n uint32) netip.Addr { return netip.AddrFrom4([4]byte{198, 19, 64, byte(n)}) }
func keyOf(n uint32) wireguard.Key  { return wireguard.Key{byte(n)} }
func publicEndpoint(n uint32) netip.AddrPort {
	return netip.AddrPortFrom(netip.AddrFrom4([4]byte{203, 0, 113, byte(n)}), 7949)
}

type host struct {
	number  uint32
	paths   *Paths // nil while the daemon is stopped
	entries Entries
	// nat accepts only packets from hosts to which this host has recently sent.
	nat  bool
	sent map[uint32]time.Time
}

// network imitates WireGuard: routing and source checks by allowed address, handshakes, and roaming.
type network struct {
	now     time.Time
	hosts   []*host
	blocked map[[2]uint32]bool
	random  *rand.Rand
	loss    float64
	flying  []func()
}

// newNetwork returns public hosts, followed by tunnel nodes whose NAT preserves ports.
func newNetwork(seed uint64, public, private int) *network {
	n := &network{now: time.Unix(1e9, 0), blocked: map[[2]uint32]bool{}, random: rand.New(rand.NewPCG(seed, 0))}
	for i := range public + private {
		n.hosts = append(n.hosts,
			&host{number: uint32(i + 1), entries: Entries{}, nat: i >= public, sent: map[uint32]time.Time{}})
	}
	for _, h := range n.hosts {
		n.start(h)
	}
	return n
}

func (n *network) start(h *host) {
	cfg := Config{Number: h.number, Tunneled: h.nat}
	for _, o := range n.hosts {
		p := Peer{
			Number: o.number, Key: keyOf(o.number), Probe: probeAddr(o.number), Addrs: []netip.Addr{nodeAddr(o.number)},
			Tunneled: o.nat, Relay: true, Endpoints: []netip.AddrPort{netip.MustParseAddrPort("192.168.1.2:7949")},
		}
		if !o.nat {
			p.Endpoints = append(p.Endpoints, publicEndpoint(o.number))
		}
		if o != h {
			cfg.Peers = append(cfg.Peers, p)
		}
	}
	h.paths = &Paths{}
	h.paths.Configure(cfg)
	n.step(h)
}

func (n *network) block(a, b uint32, blocked bool) {
	n.blocked[[2]uint32{a, b}], n.blocked[[2]uint32{b, a}] = blocked, blocked
}

// deliver reports whether a packet reaches its destination.
func (n *network) deliver(h *host, source, dest netip.Addr) bool {
	for range 2 {
		key, routed := h.entries.owners()[dest]
		if !routed {
			return false
		}
		next := n.hosts[key[0]-1]
		here := h.entries[key]
		there, known := next.entries[keyOf(h.number)]
		if here.Endpoint != publicEndpoint(next.number) {
			return false
		}
		h.sent[next.number] = n.now
		closed := next.nat && n.now.Sub(next.sent[h.number]) > 30*time.Second
		staleSession := here.Live && !there.Live
		if !known || closed || staleSession || n.blocked[[2]uint32{h.number, next.number}] ||
			n.random.Float64() < n.loss {
			return false
		}
		here.Live, there.Live, there.Endpoint = true, true, publicEndpoint(h.number)
		h.entries[key], next.entries[keyOf(h.number)] = here, there
		if !slices.Contains(there.Allowed, source) {
			return false
		}
		if dest.As4()[3] == byte(next.number) {
			return true
		}
		h = next
	}
	return false
}

func (n *network) step(h *host) {
	changes, probes := h.paths.Step(n.now, h.entries)
	for _, c := range changes {
		for key, e := range h.entries {
			e.Allowed = slices.DeleteFunc(slices.Clone(e.Allowed), func(a netip.Addr) bool {
				return slices.Contains(c.Allow, a) || key == c.Key && c.Replace
			})
			h.entries[key] = e
		}
		e := h.entries[c.Key]
		e.Allowed = append(e.Allowed, c.Allow...)
		if c.Endpoint.IsValid() {
			e.Endpoint = c.Endpoint
		}
		h.entries[c.Key] = e
		if c.Remove {
			delete(h.entries, c.Key)
		}
	}
	for _, p := range probes {
		ends := map[Kind][2]netip.Addr{
			Hello: {probeAddr(h.number), probeAddr(p.Peer)}, Check: {nodeAddr(h.number), probeAddr(p.Peer)},
			Measure: {nodeAddr(h.number), nodeAddr(p.Peer)},
		}[p.Kind]
		n.send(h, p, ends[0], ends[1])
	}
}

func (n *network) send(from *host, p Probe, source, dest netip.Addr) {
	n.flying = append(n.flying, func() {
		to := n.hosts[p.Peer-1]
		if !n.deliver(from, source, dest) {
			return
		}
		p.Peer = from.number
		if reply := p; !p.Reply {
			reply.Reply = true
			n.send(to, reply, dest, source)
		}
		if to.paths != nil && to.paths.Receive(n.now, p) {
			n.step(to)
		}
	})
}

// run advances the time, and returns how long a pair could not exchange packets.
func (n *network) run(d time.Duration, a, b uint32) (outage time.Duration) {
	for range d / tick {
		n.now = n.now.Add(tick)
		flying := n.flying
		n.flying = nil
		for _, arrive := range flying {
			arrive()
		}
		for _, h := range n.hosts {
			if h.paths != nil && (time.Duration(n.now.UnixNano())+time.Duration(h.number)*tick)%StepInterval == 0 {
				n.step(h)
			}
		}
		if !n.connected(a, b) {
			outage += tick
		}
	}
	return outage
}

func (n *network) connected(a, b uint32) bool {
	return n.deliver(n.hosts[a-1], nodeAddr(a), nodeAddr(b)) && n.deliver(n.hosts[b-1], nodeAddr(b), nodeAddr(a))
}

func (n *network) expectPath(t *testing.T, a, b, relay uint32) {
	t.Helper()
	list := n.hosts[a-1].paths.List()
	path := list[slices.IndexFunc(list, func(p Path) bool { return p.Peer == b })]
	if !path.Up || path.Relay != relay || path.RoundTrip != 2*tick || !n.connected(a, b) {
		t.Fatalf("the path from %d to %d is %+v, want a working path with relay %d", a, b, path, relay)
	}
}

func TestPathsFailOverAndReturn(t *testing.T) {
	n := newNetwork(1, 2, 2)
	n.run(15*time.Second, 3, 4)
	n.expectPath(t, 3, 4, 0) // only a sighting can provide this endpoint
	for _, step := range []struct {
		a, b    uint32
		blocked bool
		relay   uint32
		outage  time.Duration
	}{
		{3, 4, true, 1, 4 * time.Second}, {1, 4, true, 2, 4 * time.Second},
		{1, 4, false, 1, 3 * tick}, {3, 4, false, 0, 3 * tick},
	} {
		n.block(step.a, step.b, step.blocked)
		if outage := n.run(time.Minute, 3, 4); outage > step.outage {
			t.Errorf("%+v: the outage lasted %s", step, outage)
		}
		n.expectPath(t, 3, 4, step.relay)
		n.expectPath(t, 4, 3, step.relay)
	}
}

func TestStoppedAndPausedDaemonsLoseNoPacket(t *testing.T) {
	for _, relayed := range []bool{false, true} {
		n := newNetwork(1, 2, 2)
		n.block(3, 4, relayed)
		n.run(15*time.Second, 3, 4)
		for _, h := range n.hosts {
			paused := h.paths
			h.paths = nil
			outage := n.run(20*time.Second, 3, 4)
			h.paths = paused
			outage += n.run(5*time.Second, 3, 4)
			n.start(h)
			if outage += n.run(10*time.Second, 3, 4); outage > 0 {
				t.Errorf("relayed %t: stopping node %d caused an outage of %s", relayed, h.number, outage)
			}
		}
	}
}

func TestPathReturnsWhileThePeersDaemonIsStopped(t *testing.T) {
	n := newNetwork(1, 2, 1)
	n.run(10*time.Second, 2, 3)
	n.hosts[1].paths = nil
	n.block(2, 3, true)
	n.run(10*time.Second, 2, 3)
	n.block(2, 3, false)
	n.run(10*time.Second, 2, 3)
	n.expectPath(t, 3, 2, 0)
}

func TestPathReturnsAfterAReboot(t *testing.T) {
	n := newNetwork(1, 1, 1)
	n.run(10*time.Second, 1, 2)
	n.hosts[0].paths, n.hosts[0].entries = nil, Entries{}
	n.run(5*time.Minute, 1, 2)
	n.start(n.hosts[0])
	if outage := n.run(20*time.Second, 1, 2); outage > 5*time.Second {
		t.Errorf("the outage lasted %s after the start", outage)
	}
}

func TestPathsConvergeAfterRandomFaults(t *testing.T) {
	for seed := range uint64(20) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			n := newNetwork(seed, 2, 3)
			n.loss = 0.2
			for range 20 {
				switch h := n.hosts[n.random.IntN(5)]; n.random.IntN(5) {
				case 0:
					h.paths = nil
				case 1:
					h.entries = Entries{}
					n.start(h)
				case 2:
					n.start(h)
				default:
					n.block(h.number, n.random.Uint32N(5)+1, n.random.IntN(4) > 0)
				}
				n.run(time.Duration(n.random.IntN(100))*tick, 1, 3)
			}
			n.loss = 0
			for _, h := range n.hosts {
				n.block(2, h.number, false) // every pair has at least this relay
				if h.paths == nil {
					n.start(h)
				}
			}
			n.run(time.Minute, 1, 3)
			for a := uint32(3); a <= 5; a++ {
				for b := uint32(1); b < a; b++ {
					if n.run(time.Second, a, b) > 0 {
						t.Errorf("nodes %d and %d disagree: %+v and %+v", a, b, n.hosts[a-1].paths.List(),
							n.hosts[b-1].paths.List())
					}
				}
			}
		})
	}
}

func TestRemovedPeerLosesItsEntryAndItsRelayedAddress(t *testing.T) {
	n := newNetwork(1, 1, 2)
	n.block(2, 3, true)
	n.run(10*time.Second, 2, 3)
	n.expectPath(t, 2, 3, 1)
	h := n.hosts[1]
	cfg := h.paths.cfg
	cfg.Peers = cfg.Peers[:1]
	h.paths.Configure(cfg)
	n.step(h)
	if owners := h.entries.owners(); len(h.entries) != 1 || len(owners) != 2 {
		t.Errorf("the entries are %v", h.entries)
	}
	if changes, _ := h.paths.Step(n.now, h.entries); len(changes) > 0 {
		t.Errorf("a second step changes %+v", changes)
	}
}

func TestProbeEncoding(t *testing.T) {
	want := Probe{Sent: time.Hour, Hears: true, Sightings: []Sighting{
		{16382, publicEndpoint(1)}, {2, netip.MustParseAddrPort("[2001:db8::1]:4000")},
	}}
	want.Direct.add(16382)
	payload := want.Encode()
	if got, err := Decode(payload); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("decoded %+v, %v", got, err)
	}
	for size := range headerSize + 2*sightingSize {
		if _, err := Decode(payload[:size]); err == nil {
			t.Errorf("accepted the first %d bytes", size)
		}
	}
	if _, err := Decode(append(payload, payload...)); err == nil {
		t.Error("accepted an oversized payload")
	}
}
