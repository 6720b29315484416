package gossip

import (
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
)

// Health is a lasting fault of this node that the adaptive timeouts would otherwise hide from its operator.
type Health string

// The values of Health. A lack of CPU time also delays probes, so Starved takes precedence.
const (
	Healthy Health = ""
	// Starved means that the timers of this process often fire late.
	Starved Health = "starved"
	// SlowLink means that the round trips to most members take at least SlowRoundTrip.
	SlowLink Health = "slow link"
	// LossyLink means that at least LossPercent of the UDP probes of live members fail.
	LossyLink Health = "lossy link"
)

const (
	// SlowRoundTrip is above the round-trip time between continents.
	SlowRoundTrip = 500 * time.Millisecond
	// LossPercent is the share of failed probes from which a link is lossy.
	LossPercent = 10
	// starvedDelay is the average lateness of a timer from which the process is starved.
	starvedDelay = 40 * time.Millisecond
	// healthWindow is the time between two assessments.
	healthWindow = 30 * time.Second
	// healthTimer is not a multiple of the kernel's quota period of 100 ms, so that it samples all parts of the period.
	healthTimer = 1030 * time.Millisecond
)

// probeResults describes the probes to which one member has responded during a window.
type probeResults struct {
	// total and late count the probes of a member that is close enough to respond within ProbeTimeout.
	total, late int
	slow        bool // at the last probe
}

// probeLog contains the current window by gossip address.
type probeLog struct {
	mu      sync.Mutex
	results map[string]probeResults
}

// take returns the results, and starts a new window.
func (l *probeLog) take() map[string]probeResults {
	l.mu.Lock()
	defer l.mu.Unlock()
	results := l.results
	l.results = nil
	return results
}

// recordProbe counts a response. A late response has arrived over a stream, after the UDP probe timed out.
func (g *Gossip) recordProbe(addr string, late bool) {
	roundTrip, l := g.net.roundTrips.Shortest(addr), &g.probes
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.results == nil {
		l.results = map[string]probeResults{}
	}
	r := l.results[addr]
	r.slow = roundTrip >= SlowRoundTrip
	if roundTrip < g.pace.ProbeTimeout*2/3 { // the margin is for jitter
		r.total++
		if late {
			r.late++
		}
	}
	l.results[addr] = r
}

// pingObserver implements memberlist.PingDelegate.
type pingObserver struct{ gossip *Gossip }

// AckPayload adds the sum of the table's digest to a response. Older nodes ignore it.
func (o pingObserver) AckPayload() []byte { return o.gossip.ownSum() }

// NotifyPingComplete is called only for responses within ProbeTimeout.
func (o pingObserver) NotifyPingComplete(member *memberlist.Node, took time.Duration, sum []byte) {
	o.gossip.recordSum(member.Name, sum)
	o.gossip.net.roundTrips.Add(member.Address(), took)
	o.gossip.recordProbe(member.Address(), false)
}

// assessHealth judges one window. A fault that affects only one of several members is that member's to report.
func assessHealth(timerDelay time.Duration, results map[string]probeResults) Health {
	var sum, worst probeResults
	slow := 0
	for _, r := range results {
		sum.total, sum.late = sum.total+r.total, sum.late+r.late
		if r.late > worst.late && len(results) > 1 {
			worst = r
		}
		if r.slow {
			slow++
		}
	}
	switch late := sum.late - worst.late; {
	case timerDelay >= starvedDelay:
		return Starved
	case 2*slow > len(results):
		return SlowLink
	case late > 1 && 100*late >= LossPercent*(sum.total-worst.total):
		return LossyLink
	}
	return Healthy
}

// healthLoop reports a change when two consecutive windows agree, because each report is an entry in the Raft log.
func (g *Gossip) healthLoop() {
	var previous, reported Health
	for {
		var timers time.Duration
		began := time.Now()
		for ; time.Since(began) < healthWindow; timers++ {
			if !g.wait(healthTimer) {
				return
			}
		}
		current := assessHealth(time.Since(began)/max(timers, 1)-healthTimer, g.probes.take())
		lasting := (current == Healthy) == (previous == Healthy)
		if lasting && current != reported && g.cfg.HealthChanged != nil {
			reported = current
			g.cfg.HealthChanged(current)
		}
		previous = current
	}
}
