package gossip

import (
	"context"
	"errors"
	"syscall"
	"time"

	"shoal/internal/wait"
)

const (
	// silentAttempts is the number of connection attempts that must all stay unanswered. Separate attempts tolerate
	// lost packets, and a pause of this process counts as only one interval.
	silentAttempts = 4
	// attemptIntervalMin is the time between two attempts, in addition to the round-trip time.
	attemptIntervalMin = 20 * time.Millisecond
	// suspectMax is how long a member stays unreachable unless memberlist confirms the failure. That confirmation takes
	// about three seconds with 1,000 members.
	suspectMax = 5 * time.Second
)

// SilentMessage is logged when Suspect lists a member as unreachable.
const SilentMessage = "a node does not respond, so new connections avoid it"

// Suspect checks in the background whether a member's machine still responds. If it does not, the table lists the
// member as unreachable long before memberlist would, until the machine responds again. The check opens TCP
// connections, to which the member's kernel responds even if its daemon is stopped or lacks CPU time. The result is not
// gossiped. Suspect ignores a member that it is already checking.
func (g *Gossip) Suspect(nodeID string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	addr, alive := g.alive[nodeID]
	if _, checking := g.suspects[nodeID]; !alive || checking || g.ctx.Err() != nil {
		return
	}
	g.suspects[nodeID] = false
	g.wg.Go(func() {
		g.checkSuspect(nodeID, addr)
		g.wait(g.pace.ProbeInterval) // limits the rate of checks
		g.mu.Lock()
		defer g.mu.Unlock()
		delete(g.suspects, nodeID)
	})
}

// checkSuspect connects to a member until its machine responds, or for suspectMax.
func (g *Gossip) checkSuspect(nodeID, addr string) {
	ctx, stop := context.WithTimeout(g.ctx, suspectMax)
	defer stop()
	interval := g.pace.ProbeTimeout
	if roundTrip := g.net.roundTrips.Shortest(addr); roundTrip > 0 {
		interval = attemptIntervalMin + roundTrip
	}
	for attempts := 0; ctx.Err() == nil; attempts++ {
		if attempts == silentAttempts {
			g.cfg.Logger.Info(SilentMessage, "node", nodeID)
			g.setSilent(nodeID, true)
			defer g.setSilent(nodeID, false)
			interval = g.pace.ProbeTimeout
		}
		g.wg.Go(func() {
			if err := g.net.knock(ctx, addr); err == nil || errors.Is(err, syscall.ECONNREFUSED) {
				stop()
			}
		})
		select {
		case <-time.After(interval):
		case <-ctx.Done():
		}
	}
}

func (g *Gossip) setSilent(nodeID string, silent bool) {
	g.mu.Lock()
	g.suspects[nodeID] = silent
	g.mu.Unlock()
	wait.Wake(g.membersKick)
}
