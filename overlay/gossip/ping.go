package gossip

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"syscall"
	"time"
)

// Answers are the times of a node's last answers to LastAnswer, zero if there were none.
type Answers struct {
	Pinged time.Time // the node answered a ping
	// Machine is when its machine accepted or refused a connection although nobody answered a ping: shoald restarts, or
	// lacks processor time. The node's tasks may run.
	Machine time.Time
	// NoOverlay is set if the machine did not respond on the overlay at that time. It was rebooted or replaced.
	NoOverlay bool
	// RoundTrip is the measured round-trip time to the node, or 0.
	RoundTrip time.Duration
}

// pingState holds a node's last answers, and whether a ping is under way.
type pingState struct {
	last   Answers
	asking bool
}

// answersMax bounds the cached nodes. Beyond it the cache starts empty again.
const answersMax = 4096

// LastAnswer returns when a node last answered this function, and its member state, "" if it has never been a member.
// It returns at once and pings the node in the background for the next call. host is the node's IP address, or "". It
// is used if this process has never seen the node, because the node's daemon stopped before this process started.
func (g *Gossip) LastAnswer(nodeID, host string) (last Answers, state MemberState) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if nodeID == g.cfg.NodeID {
		return Answers{Pinged: time.Now()}, Alive
	}
	addr, known := g.known[nodeID]
	switch _, alive := g.alive[nodeID]; {
	case alive:
		state = Alive
	case g.members[nodeID].State == Left:
		state = Left
	case known:
		state = Failed
	case host == "":
		return Answers{}, ""
	default:
		addr = net.JoinHostPort(host, strconv.Itoa(int(g.Addr().Port())))
	}
	a := g.pings[nodeID]
	if a == nil {
		if len(g.pings) >= answersMax {
			clear(g.pings)
		}
		a = &pingState{}
		g.pings[nodeID] = a
	}
	if to, err := netip.ParseAddrPort(addr); err == nil && !a.asking && g.ctx.Err() == nil {
		a.asking = true
		g.wg.Go(func() { g.ping(nodeID, to, a) })
	}
	a.last.RoundTrip = g.net.roundTrips.Shortest(addr)
	return a.last, state
}

func (g *Gossip) ping(nodeID string, to netip.AddrPort, a *pingState) {
	s, err := g.serf.start()
	if err == nil {
		_, err = s.Memberlist().Ping(nodeID, net.UDPAddrFromAddrPort(to))
	}
	machine := err != nil && !g.hasLeft(nodeID) && g.hasKernel(to)
	noOverlay := machine && g.lacksOverlay(nodeID, to)
	g.mu.Lock()
	defer g.mu.Unlock()
	a.asking = false
	// memberlist's ping ignores a distant member's response. Such a member is alive only while it responds to probes.
	_, alive := g.alive[nodeID]
	distant := alive && g.net.roundTrips.Shortest(to.String()) >= g.pace.ProbeTimeout
	switch {
	case err == nil, distant && machine && !noOverlay:
		a.last.Pinged = time.Now()
	case machine:
		a.last.Machine, a.last.NoOverlay = time.Now(), noOverlay
	}
}

// hasLeft reports whether the node has left the cluster. Its machine answers too, but its tasks have ended.
func (g *Gossip) hasLeft(nodeID string) bool {
	return slices.ContainsFunc(g.Members(), func(m Member) bool { return m.NodeID == nodeID && m.State == Left })
}

// machineTimeout is how long hasKernel waits for a machine. It includes a repeated SYN packet.
const machineTimeout = 1200 * time.Millisecond

// hasKernel reports whether a kernel answers connections to the address, whatever it answers. A machine without power
// does not.
func (g *Gossip) hasKernel(addr netip.AddrPort) bool {
	ctx, cancel := context.WithTimeout(g.ctx, machineTimeout+2*g.net.roundTrips.Longest(addr.String()))
	defer cancel()
	err := g.net.knock(ctx, addr.String())
	return err == nil || errors.Is(err, syscall.ECONNREFUSED)
}

func (g *Gossip) lacksOverlay(nodeID string, addr netip.AddrPort) bool {
	ctx, cancel := context.WithTimeout(g.ctx, machineTimeout+2*g.net.roundTrips.Longest(addr.String()))
	defer cancel()
	return g.cfg.LacksOverlay != nil && g.cfg.LacksOverlay(ctx, nodeID)
}
