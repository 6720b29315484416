package floating

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"
)

// Timers of a claim.
const (
	// claimProbes is the number of unanswered probes, one per Interval, after which a task may use its addresses.
	claimProbes = 3
	// takeoverProbes replaces claimProbes if an earlier task may still run. It gives that task's node the time to
	// notice its isolation, which takes at most ContactTimeout.
	takeoverProbes = 20
	// ContactTimeout is how long the responses of the managers stay valid. A daemon reports them two seconds late, and
	// the managers need more than half a second to declare its node down.
	ContactTimeout = 4500 * time.Millisecond
	// gatewayInterval is the time between the requests to a gateway that responds.
	gatewayInterval = time.Second
	// gatewayTimeout is how long the gateway may leave requests unanswered.
	gatewayTimeout = 1500 * time.Millisecond
	// watchInterval is the time between the probes for an address that the task uses.
	watchInterval = 5 * time.Second
	// claimAnnouncements is the number of announcements, one per Interval.
	claimAnnouncements = 10
)

// ClaimConfig describes the addresses of a task on a macvlan or ipvlan network.
type ClaimConfig struct {
	Addrs []netip.Addr
	// MAC is zero if the task shares the parent's MAC address.
	MAC MAC
	// Gateway is the network's gateway in the family of the first address.
	Gateway netip.Addr
	// Takeover is set if an earlier task may still run on a node that is down.
	Takeover bool `json:",omitempty"`
}

// ClaimProblem says why a claim needs attention.
type ClaimProblem string

// The problems of a claim.
const (
	// InUse means that another machine uses an address. A task that already has the address keeps it.
	InUse ClaimProblem = "in use"
	// Unverified means that the claim waits for a response from the gateway.
	Unverified ClaimProblem = "unverified"
)

// ClaimStatus is the state of a Claim.
type ClaimStatus struct {
	// Held is set while the task's interface may be up.
	Held    bool         `json:",omitempty"`
	Problem ClaimProblem `json:",omitempty"`
	Reason  string       `json:",omitempty"`
}

// Claim decides when a task may use its addresses on a LAN. It takes them when no machine answers probes for them.
//
// A probe cannot reach across a partition, so the gateway acts as a witness. A node gives the addresses up while it
// reaches neither the managers nor the gateway. The replacement of a lost task counts only the probes during which the
// gateway responds. If both nodes reach the gateway, the old task answers the new task's probes. A node that loses
// only the managers therefore keeps its addresses.
type Claim struct {
	cfg  ClaimConfig
	send func(frame []byte)

	held, fenced bool
	// probes counts the consecutive unanswered probes, and announced the announcements.
	probes, announced        int
	next, nextWatch, nextAsk time.Time
	// gatewaySeen is the time of the gateway's last response. asked counts the requests since then.
	gatewaySeen time.Time
	gatewayMAC  MAC
	asked       int
	// other is another machine's last claim to an address, at the time conflict.
	other    Packet
	conflict time.Time
}

// NewClaim returns a claim that sends its frames on the parent. held is set if the task already uses the addresses.
func NewClaim(cfg ClaimConfig, held bool, send func(frame []byte)) *Claim {
	return &Claim{cfg: cfg, held: held, send: send}
}

// Surroundings describes what a claim depends on besides packets.
type Surroundings struct {
	// Parent.Source is the node's own address in the gateway's subnet. It may be invalid.
	Parent Link
	// Carrier is set while the parent is up.
	Carrier bool
	// Contact is set for ContactTimeout after a majority of the managers has responded to the node.
	Contact bool
	// Own contains the node's own addresses, which do not respond to the node's frames.
	Own []netip.Addr
}

// Receive handles a packet from the parent.
func (c *Claim) Receive(now time.Time, p Packet, parent Link) {
	switch {
	case p.Claim == c.cfg.Gateway:
		c.gatewaySeen, c.gatewayMAC, c.asked = now, p.MAC, 0
	case !slices.Contains(c.cfg.Addrs, p.Claim):
	case c.held && p.MAC == c.mac(parent): // an access point can send the task's broadcasts back
	case p.Claim != c.other.Claim && c.inUse(now): // the reason keeps naming one address
		c.probes = 0
	default:
		c.other, c.conflict, c.probes = p, now, 0
	}
}

func (c *Claim) mac(parent Link) MAC {
	if c.cfg.MAC == (MAC{}) {
		return parent.MAC
	}
	return c.cfg.MAC
}

// Tick advances the claim, and returns the time of the next tick. It counts frames instead of time, so that a stalled
// process never mistakes its own delay for silence.
func (c *Claim) Tick(now time.Time, s Surroundings) time.Time {
	if now.Before(c.next) {
		return c.next
	}
	c.next = now.Add(Interval)
	for _, own := range s.Own {
		c.Receive(now, Packet{Claim: own, MAC: s.Parent.MAC}, Link{})
	}
	if c.held {
		c.hold(now, s)
	} else {
		c.acquire(s)
	}
	return c.next
}

func (c *Claim) needsWitness() bool { return c.cfg.Takeover || c.fenced }

func (c *Claim) gatewaySilent() bool { return c.asked > int(gatewayTimeout/Interval) }

func (c *Claim) acquire(s Surroundings) {
	needed, counts := claimProbes, s.Carrier
	if c.needsWitness() {
		// A fenced task also returns with the managers, because they stop it if it was replaced.
		witnessed := !c.gatewaySeen.IsZero() && !c.gatewaySilent() || c.fenced && s.Contact
		needed, counts = takeoverProbes, counts && witnessed
	}
	switch {
	case !counts:
		c.probes = 0
	case c.probes >= needed:
		c.held, c.fenced, c.cfg.Takeover, c.announced, c.conflict = true, false, false, 0, time.Time{}
		c.announce(s.Parent)
		return
	default:
		c.probes++
	}
	c.probe(s.Parent)
	c.askGateway(s.Parent)
}

func (c *Claim) hold(now time.Time, s Surroundings) {
	// Without a gateway that has ever responded, no other node takes the addresses over.
	if !s.Contact && c.gatewaySilent() && (!c.gatewaySeen.IsZero() || !s.Carrier) {
		c.held, c.fenced, c.probes = false, true, 0
		return
	}
	if c.announced < claimAnnouncements {
		c.announce(s.Parent)
	}
	if !now.Before(c.nextWatch) {
		c.nextWatch = now.Add(watchInterval)
		c.probe(s.Parent)
	}
	// A gateway that is known to be silent needs no further burst of broadcasts.
	if !now.Before(c.nextAsk) || c.asked > 0 && !c.gatewaySilent() {
		c.nextAsk = now.Add(gatewayInterval)
		c.askGateway(s.Parent)
	}
}

func (c *Claim) announce(parent Link) {
	c.announced++
	for _, addr := range c.cfg.Addrs {
		c.send(announcement(c.mac(parent), addr))
	}
}

// probe uses the parent's MAC address, so that switches keep sending the frames of an earlier task to its node.
func (c *Claim) probe(parent Link) {
	for _, addr := range c.cfg.Addrs {
		c.send(probe(parent.MAC, addr))
	}
}

// askGateway sends an ordinary request, because a router that is starting would mistake a probe for a duplicate.
func (c *Claim) askGateway(parent Link) {
	frame := solicitation(parent, c.cfg.Gateway)
	if c.asked == 0 && !c.gatewaySeen.IsZero() { // no other machine needs to receive it
		copy(frame, c.gatewayMAC[:])
	}
	c.asked++
	c.send(frame)
}

func (c *Claim) inUse(now time.Time) bool {
	memory := claimProbes * Interval
	if c.held {
		memory = 2*watchInterval + time.Second
	}
	return !c.conflict.IsZero() && now.Sub(c.conflict) < memory
}

// Status returns the claim's state.
func (c *Claim) Status(now time.Time) ClaimStatus {
	s := ClaimStatus{Held: c.held}
	switch {
	case c.inUse(now):
		s.Problem = InUse
		s.Reason = fmt.Sprintf("the machine with the MAC address %s uses %s", net.HardwareAddr(c.other.MAC[:]),
			c.other.Claim)
		if c.other.MAC == c.cfg.MAC {
			s.Reason = fmt.Sprintf("the service's previous task still uses %s", c.other.Claim)
		}
	case !c.held && c.needsWitness() && c.gatewaySilent():
		s.Problem = Unverified
		s.Reason = fmt.Sprintf("the gateway %s does not respond, so another task may use %s behind a partition",
			c.cfg.Gateway, c.cfg.Addrs[0])
	}
	return s
}
