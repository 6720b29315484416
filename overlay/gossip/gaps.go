package gossip

import (
	"math/rand/v2"
	"time"

	"shoal/internal/wait"
	"shoal/overlay/endpoint"
)

// gapPlan decides when to pull an owner's missing writes. The first pull waits a short time, since a delta may only
// be late; each further wait is twice as long. Every owner has its own wait, so one that no member can answer for
// does not delay the others.
type gapPlan struct {
	// first and most are the shortest and the longest wait.
	first, most time.Duration
	due         map[string]gapTry
}

type gapTry struct {
	at    time.Time
	delay time.Duration
	pulls int // so far
}

// next receives the owners with missing writes. Those in urgent skip the first wait. It returns the owners to pull
// now, and the time until the next call, 0 if no owner is left.
func (p *gapPlan) next(now time.Time, behind []string, urgent map[string]bool) (ask []string, sleep time.Duration) {
	due := make(map[string]gapTry, len(behind))
	for _, owner := range behind {
		try, ok := p.due[owner]
		if !ok {
			try = gapTry{at: now.Add(p.first), delay: p.first}
		}
		if urgent[owner] && (!ok || try.at.Sub(now) > p.first) {
			try.at, try.delay = now, p.first
		}
		if !try.at.After(now) {
			ask = append(ask, owner)
			try.at, try.pulls = now.Add(try.delay), try.pulls+1
			try.delay = wait.Backoff{Min: p.first, Max: p.most}.Next(try.delay)
		}
		due[owner] = try
		if left := try.at.Sub(now); sleep == 0 || left < sleep {
			sleep = left
		}
	}
	p.due = due
	return ask, sleep
}

// relayPulls is how often a node asks its relay for missing writes before it asks their owner.
const relayPulls = 3

// gapLoop pulls missing writes.
func (g *Gossip) gapLoop() {
	plan := gapPlan{first: g.pace.GapDelay, most: g.pace.SyncInterval}
	var sleep time.Duration
	for {
		var timer <-chan time.Time
		if sleep > 0 {
			timer = time.After(sleep)
		}
		select {
		case <-g.gapKick:
		case <-timer:
		case <-g.ctx.Done():
			return
		}
		// Every event wakes this loop. The random pause prevents a busy loop during a burst of events, and spreads
		// the pulls that one hint causes on many nodes.
		if !g.wait(time.Duration(rand.Int64N(int64(g.pace.GapDelay)/4 + 1))) {
			return
		}
		var ask []string
		ask, sleep = plan.next(time.Now(), g.table.IncompleteOwners(), g.takeUrgent())
		g.closeGaps(ask, func(owner string) bool { return plan.due[owner].pulls <= relayPulls })
	}
}

func (g *Gossip) takeUrgent() map[string]bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	urgent := g.urgent
	g.urgent = map[string]bool{}
	return urgent
}

// hint records the claim that an owner has written up to a position, unless the owner is refused. It reports whether
// the table is behind that position.
func (g *Gossip) hint(owner string, at endpoint.Position) (behind bool) {
	if g.admission.refusal(owner) != nil || !g.table.Hint(owner, at) {
		return false
	}
	g.markUrgent(owner)
	return true
}

// markUrgent makes gapLoop pull an owner without the first wait, because no delta will bring the missing writes.
func (g *Gossip) markUrgent(owner string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.urgent) < urgentMax {
		g.urgent[owner] = true
	}
}

// urgentMax bounds the urgent owners between two rounds of gapLoop.
const urgentMax = 1024
