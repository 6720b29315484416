package dispatch

import (
	"maps"
	"time"

	"shoal/control/api"
	"shoal/control/api/problem"
)

const (
	// congestionMemory is how long a late heartbeat counts, and how long the notice outlasts its cause.
	congestionMemory = time.Minute
	// A cluster is congested if one in congestedShare live nodes, and at least manyResponsive nodes, were late.
	congestedShare = 10
)

// congestion detects that many nodes send their heartbeats late because daemons wait for a CPU. The leader grants
// these nodes more time, which would otherwise hide the overload from the operator.
type congestion struct {
	// late contains the last time at which each node was late.
	late  map[string]time.Time
	until time.Time
}

// observe records the liveness of a node whose heartbeat is late.
func (c *congestion) observe(nodeID string, said Liveness, now time.Time) {
	if said != Overloaded {
		return
	}
	if c.late == nil {
		c.late = map[string]time.Time{}
	}
	c.late[nodeID] = now
}

// assess updates the verdict for a cluster with up live nodes. In a small cluster, the notices of single nodes suffice.
func (c *congestion) assess(up int, now time.Time) {
	maps.DeleteFunc(c.late, func(_ string, at time.Time) bool { return now.Sub(at) > congestionMemory })
	if up >= smallCluster && len(c.late) >= max(manyResponsive, up/congestedShare) {
		c.until = now.Add(congestionMemory)
	}
}

func (p *heartbeats) isCongested(now time.Time) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return now.Before(p.congestion.until)
}

// Conditions reports a congested cluster. Only the leader does so, and the message contains no measurements, because
// each change is an entry in the Raft log.
func (d *Dispatcher) Conditions() []api.Condition {
	if t, err := d.currentLeadership(); err != nil || !t.heartbeats.isCongested(time.Now()) {
		return nil
	}
	return problem.Conditions(problem.ClusterCongested,
		"many nodes send their heartbeats late, and daemons wait for a CPU")
}
