package floating

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"
)

var (
	claimed4 = ClaimConfig{Addrs: []netip.Addr{netip.MustParseAddr("192.0.2.53")}, MAC: MAC{2, 0x42, 5: 53},
		Gateway: netip.MustParseAddr("192.0.2.1")}
	claimed6 = ClaimConfig{Addrs: []netip.Addr{netip.MustParseAddr("2001:db8::53")},
		Gateway: netip.MustParseAddr("2001:db8::1")}
)

// segment is a LAN with a gateway. Machines on different sides exchange no frames.
type segment struct {
	cfg         ClaimConfig
	now         time.Time
	machines    []*claimant
	gatewaySide int
}

type claimant struct {
	*Claim
	parent       Link
	side         int
	contactUntil time.Time
}

func (s *segment) add(side int, takeover bool) *claimant {
	m := &claimant{parent: Link{MAC: MAC{2, 5: byte(1 + len(s.machines))}}, side: side}
	cfg := s.cfg
	cfg.Takeover = takeover
	m.Claim = NewClaim(cfg, false, func(frame []byte) { s.deliver(m, frame) })
	s.machines = append(s.machines, m)
	return m
}

// deliver passes an announcement on, and answers a request as the kernel of the target does.
func (s *segment) deliver(from *claimant, frame []byte) {
	target := netip.AddrFrom4([4]byte(frame[38:]))
	if be.Uint16(frame[12:]) == EtherTypeIPv6 {
		target = netip.AddrFrom16([16]byte(frame[62:]))
	}
	reply := func(mac MAC) {
		p, _ := Parse(announcement(mac, target))
		from.Receive(s.now, p, from.parent)
	}
	if target == s.cfg.Gateway && from.side == s.gatewaySide {
		reply(MAC{2, 5: 0xfe})
	}
	for _, m := range s.machines {
		if m == from || m.side != from.side {
			continue
		}
		if p, ok := Parse(frame); ok {
			m.Receive(s.now, p, m.parent)
		}
		if m.held && target == s.cfg.Addrs[0] {
			reply(m.mac(m.parent))
		}
	}
}

// run advances the time, and fails if two machines hold the address, even on different sides.
func (s *segment) run(t interface{ Fatalf(string, ...any) }, d time.Duration) {
	for end := s.now.Add(d); s.now.Before(end); s.now = s.now.Add(50 * time.Millisecond) {
		holders := 0
		for _, m := range s.machines {
			m.Tick(s.now, Surroundings{Parent: m.parent, Carrier: true, Contact: s.now.Before(m.contactUntil)})
			if m.held {
				holders++
			}
		}
		if holders > 1 {
			t.Fatalf("%d machines hold the address", holders)
		}
	}
}

func newSegment(cfg ClaimConfig) *segment { return &segment{cfg: cfg, now: time.Unix(1e9, 0)} }

func drawTime(t *rapid.T, name string, least, most time.Duration) time.Duration {
	return time.Duration(rapid.Int64Range(int64(least), int64(most)).Draw(t, name))
}

// A node loses the managers, and the LAN splits in any way and heals at any time. There are never two holders, and
// there is one in the end.
func TestClaimHasOneHolder(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		s := newSegment(rapid.SampledFrom([]ClaimConfig{claimed4, claimed6}).Draw(t, "family"))
		old := s.add(0, false)
		old.contactUntil = s.now.Add(time.Hour)
		s.run(t, drawTime(t, "before the failure", time.Second, 7*time.Second))
		old.contactUntil = s.now.Add(drawTime(t, "remaining contact", 0, ContactTimeout))
		old.side, s.gatewaySide = rapid.IntRange(0, 1).Draw(t, "old side"), rapid.IntRange(0, 2).Draw(t, "gateway")
		s.run(t, drawTime(t, "until the replacement", 600*time.Millisecond, 5*time.Second))
		next := s.add(0, true)
		next.contactUntil = s.now.Add(time.Hour)
		s.run(t, drawTime(t, "until the LAN heals", 0, 12*time.Second))
		old.side, s.gatewaySide = 0, 0
		s.run(t, 10*time.Second)
		if !old.held && !next.held {
			t.Fatalf("no machine holds the address: %+v, %+v", old.Status(s.now), next.Status(s.now))
		}
	})
}

func TestClaimSurvivesTheLossOfOneWitness(t *testing.T) {
	for _, lost := range []string{"managers", "gateway", "managers without a gateway"} {
		s := newSegment(claimed4)
		m := s.add(0, false)
		m.contactUntil = s.now.Add(2 * time.Second)
		if strings.HasSuffix(lost, "without a gateway") {
			s.gatewaySide = 1
		}
		s.run(t, time.Second)
		if lost == "gateway" {
			m.contactUntil, s.gatewaySide = s.now.Add(time.Hour), 1
		}
		for range 100 {
			if s.run(t, Interval); !m.held {
				t.Fatalf("the task lost its address with the %s", lost)
			}
		}
	}
}

func TestClaimNamesItsProblem(t *testing.T) {
	s := newSegment(claimed4)
	s.add(0, false)
	s.run(t, time.Second)
	blocked, cutOff := s.add(0, false), s.add(1, true)
	s.run(t, 5*time.Second)
	if got := blocked.Status(s.now); got.Problem != InUse || !strings.Contains(got.Reason, "previous task") {
		t.Errorf("beside the holder: %+v", got)
	}
	if got := cutOff.Status(s.now); got.Problem != Unverified || got.Held {
		t.Errorf("without the gateway: %+v", got)
	}
}
