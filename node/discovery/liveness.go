package discovery

import (
	"slices"
	"sync"
	"time"

	"shoal/control/api"
	"shoal/control/dispatch"
	"shoal/overlay/gossip"
)

// missed remembers which nodes gossip counts as failed.
type missed struct {
	mu     sync.Mutex
	failed map[string]bool
}

// managers returns the control addresses of the managers that have failed since the last call.
func (m *missed) managers(members []gossip.Member, nodes []*api.Node) (addrs []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	failed := map[string]bool{}
	for _, member := range members {
		if member.State == gossip.Failed {
			failed[member.NodeID] = true
		}
	}
	for _, n := range nodes {
		if n.RaftAddr != "" && failed[n.ID] && !m.failed[n.ID] {
			addrs = append(addrs, n.RaftAddr)
		}
	}
	m.failed = failed
	return addrs
}

// reportFailedManagers calls ManagerFailed for each manager that has failed since the last call.
func (p *Discovery) reportFailedManagers() {
	if p.gossip == nil { // gossip did not start
		return
	}
	_, _, nodes := p.AssignedObjects()
	for _, addr := range p.missed.managers(p.gossip.Members(), nodes) {
		p.cfg.ManagerFailed(addr)
	}
}

// answerValidity is how long an answer proves that a node lives. It is shorter than the time after which the managers
// miss a heartbeat, so that an old answer cannot keep a node alive that has lost its power.
const answerValidity = 1500 * time.Millisecond

// machineValidity is the same for an answer of the machine alone. It is longer, because the leader asks less often
// while it has too little processor time itself.
const machineValidity = 3 * time.Second

// aliveValidity replaces answerValidity while gossip counts the node as alive. The leader asks several times per second
// and acts on the first bad verdict, so a few lost pings would otherwise end the node's grace period.
const aliveValidity = 15 * time.Second

// congestedValidity replaces machineValidity while a large cluster is overloaded.
const congestedValidity = 10 * time.Second

// answerRoundTrips extends both validities until the next answer can arrive: one round trip to the machine, one on the
// overlay, and a margin.
const answerRoundTrips = 3

// Liveness returns what gossip knows of a node whose heartbeats the managers miss. It also sends the node a ping,
// whose answer the next call sees.
func (p *Discovery) Liveness(nodeID string) dispatch.Liveness {
	last, state := p.lastAnswer(nodeID)
	return livenessOf(last, state, p.gossip.IsOverloaded(), p.gossip.IsCongested())
}

func (p *Discovery) lastAnswer(nodeID string) (gossip.Answers, gossip.MemberState) {
	host := ""
	_, _, nodes := p.AssignedObjects()
	if i := slices.IndexFunc(nodes, func(n *api.Node) bool { return n.ID == nodeID }); i >= 0 {
		host = nodes[i].Status.Addr
	}
	return p.gossip.LastAnswer(nodeID, host)
}

func livenessOf(last gossip.Answers, state gossip.MemberState, overloaded, congested bool) dispatch.Liveness {
	inTransit := answerRoundTrips * last.RoundTrip
	switch {
	case state == gossip.Left:
		return dispatch.Left
	case state == gossip.Alive && overloaded: // pings are late, but gossip still detects a failed machine
		return dispatch.Overloaded
	case congested && overloaded && time.Since(last.Machine) < congestedValidity:
		return dispatch.Overloaded // gossip may have given up the node too early, or may not know a new node yet
	case time.Since(last.Pinged) < answerValidity+inTransit,
		state == gossip.Alive && time.Since(last.Pinged) < aliveValidity:
		return dispatch.Reachable
	case time.Since(last.Machine) < machineValidity+inTransit && last.NoOverlay:
		return dispatch.Rebooted
	case time.Since(last.Machine) < machineValidity+inTransit:
		return dispatch.Restarting
	case state == gossip.Alive:
		return dispatch.Suspected
	case state == gossip.Failed:
		return dispatch.Unreachable
	}
	return dispatch.Unknown
}
