package gossip

import (
	"math/bits"
	"sync/atomic"
	"time"
	_ "unsafe" // for go:linkname

	"github.com/hashicorp/memberlist"
	"github.com/hashicorp/serf/serf"

	"shoal/internal/wait"
)

// memberlist's timers run even if there is nothing to send, and it has no API to pause them. This file replaces the
// timers for gossip rounds and for state exchanges with loops that sleep while the cluster is idle. See ADR 45.

// gossipRound sends the queued broadcasts to three random members.
//
//go:linkname gossipRound github.com/hashicorp/memberlist.(*Memberlist).gossip
func gossipRound(*memberlist.Memberlist)

// pushPull exchanges the list of members with a random member.
//
//go:linkname pushPull github.com/hashicorp/memberlist.(*Memberlist).pushPull
func pushPull(*memberlist.Memberlist)

const (
	// emptyRoundsMax is the number of gossip rounds without activity after which the rounds stop. It covers the time
	// from an indirect probe to the suspicion that may follow.
	emptyRoundsMax = 5
	// idleSlowdown is how many times less often an idle node opens a stream to compare its state with another node.
	idleSlowdown = 12
	// pushPullsAfterActivity is the number of state exchanges that follow activity at the normal interval.
	pushPullsAfterActivity = 2
)

// activity records that broadcasts may be queued. A signal that is missing only delays them until the next probe,
// because memberlist adds queued broadcasts to every probe and to every response.
type activity struct {
	wake chan struct{}
	// sincePushPull is set if there was activity since the last state exchange was due.
	sincePushPull atomic.Bool
}

func (a *activity) signal() {
	a.sincePushPull.Store(true)
	wait.Wake(a.wake)
}

// broadcast calls a function of Serf that queues broadcasts, if Serf is running. The function may wait for them.
func (g *Gossip) broadcast(call func(*serf.Serf) error) error {
	g.net.activity.signal()
	defer g.net.activity.signal()
	return g.serf.ifRunning(call)
}

// roundsLoop runs gossip rounds after activity. A round that sends a packet is activity itself.
func (g *Gossip) roundsLoop() {
	for {
		select {
		case <-g.net.activity.wake:
		case <-g.ctx.Done():
			return
		}
		pause := g.pace.BatchDelay // memberlist processes a received broadcast on another goroutine
		for empty := 0; empty < emptyRoundsMax && g.wait(pause); empty++ {
			if s := g.serf.running(); s != nil {
				gossipRound(s.Memberlist())
			}
			select {
			case <-g.net.activity.wake:
				empty = -1
			default:
			}
			pause = g.pace.GossipInterval
		}
	}
}

// pushPullLoop repairs missed membership updates. Each exchange costs a TLS handshake, so it is rare in an idle
// cluster.
func (g *Gossip) pushPullLoop() {
	for idle := 0; g.wait(jitter(g.pushPullInterval())); idle++ {
		if g.net.activity.sincePushPull.Swap(false) {
			idle = 0
		}
		if s := g.serf.running(); s != nil && (idle < pushPullsAfterActivity || idle%idleSlowdown == 0) {
			pushPull(s.Memberlist())
		}
	}
}

// pushPullInterval grows with the logarithm of a large cluster's size, because the exchanged state grows too.
func (g *Gossip) pushPullInterval() time.Duration {
	others := uint64(g.net.delays.members.Load())
	return 2 * g.pace.SyncInterval * time.Duration(1+bits.Len64(others/directMax))
}
