package dispatch

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/store"
)

// heartbeats holds the time at which each node is declared down unless it reports before.
type heartbeats struct {
	mu        sync.Mutex
	deadlines map[string]time.Time
	reported  map[string]bool // to this leader
	// extended is by how much extendDeadlines has moved each node's deadline since its last report.
	extended     map[string]time.Duration
	halfReported bool // half of the live nodes have reported to this leader
	// awaited has the nodes that this leader found alive and has not heard yet. It is nil before the first look.
	awaited map[string]bool
	// nextDeaths is the earliest time at which more nodes may be declared down.
	nextDeaths time.Time
	// nextResponsive is the same for a node whose machine responds, while many such nodes are overdue.
	nextResponsive time.Time
	congestion     congestion
}

func newHeartbeats() *heartbeats {
	return &heartbeats{
		deadlines: map[string]time.Time{},
		reported:  map[string]bool{},
		extended:  map[string]time.Duration{},
	}
}

// heard extends the node's deadline after a report. While nodes keep coming to a new leader, none is declared down: the
// silent ones may be waiting for their handshakes.
func (p *heartbeats) heard(nodeID string, now time.Time, period time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.deadlines[nodeID] = now.Add(missedMax * period)
	p.reported[nodeID] = true
	delete(p.extended, nodeID)
	if p.awaited[nodeID] {
		delete(p.awaited, nodeID)
		if until := now.Add(returnDelayMax(len(p.deadlines))); until.After(p.nextDeaths) {
			p.nextDeaths = until
		}
	}
}

// streamBroke brings the node's deadline one heartbeat closer, apart from the time that it may wait before it returns.
// That time depends on how long the session lasted.
func (p *heartbeats) streamBroke(nodeID string, now time.Time, period, lasted time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	until, known := p.deadlines[nodeID]
	if soon := now.Add((missedMax - 1) * period); until.After(soon) {
		until = soon
	}
	if known && until.After(now) {
		p.deadlines[nodeID] = until.Add(returnDelayAfter(lasted, len(p.deadlines)))
	}
}

// extendDeadlines gives every node as much more time as this leader was late. While a leader has no
// processor time or waits for a quorum, it cannot tell whether nodes have reported. After a delay of
// missedMax heartbeats the nodes may already look for another leader, so each gets the full time again.
// Many short delays together extend a deadline by no more than that.
func (p *heartbeats) extendDeadlines(late time.Duration, now time.Time, period time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for id, until := range p.deadlines {
		more := min(late, missedMax*period-p.extended[id])
		p.extended[id] += more
		until = until.Add(more)
		if full := now.Add(missedMax * period); late > missedMax*period && until.Before(full) {
			until = full
		}
		p.deadlines[id] = until
	}
}

// expired returns the nodes that are to be declared down: past their deadline and past the extra time
// that extraHeartbeats gives them. A node that has never reported to this leader has twice the usual time, since it
// must first find the new leader. Once half of the live nodes have reported, shortenDeadlines applies.
func (p *heartbeats) expired(
	nodes []*api.Node,
	now time.Time,
	period time.Duration,
	liveness func(nodeID string) Liveness,
) []*api.Node {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.awaited == nil {
		p.awaited = map[string]bool{}
		for _, node := range nodes {
			p.awaited[node.ID] = !p.reported[node.ID]
		}
	}
	var overdue []*api.Node
	up := 0
	for _, node := range nodes {
		until, known := p.deadlines[node.ID]
		if !known {
			until = now.Add(2*missedMax*period + returnDelay(len(nodes)))
			p.deadlines[node.ID] = until
		}
		if node.Status.State == swarm.NodeStateDown {
			continue
		}
		if up++; now.After(until) {
			overdue = append(overdue, node)
		} else if until.Sub(now) < 3*period/2 {
			// This also starts to query the other nodes, so that their response is available at the deadline.
			p.congestion.observe(node.ID, liveness(node.ID), now)
		}
	}
	if len(p.deadlines) > len(nodes) {
		p.forgetOthers(nodes)
	}
	if !p.halfReported {
		p.shortenDeadlines(nodes, now.Add((missedMax-1)*period+returnDelay(len(nodes))))
	}
	many := len(overdue) > 1 && 2*len(overdue) > up
	verdicts, responsive := map[string]Liveness{}, map[string]bool{}
	for _, node := range overdue {
		said := liveness(node.ID)
		verdicts[node.ID] = said
		p.congestion.observe(node.ID, said, now)
		if said.MachineResponds() || said == Suspected {
			responsive[node.ID] = true
		}
	}
	p.congestion.assess(up, now)
	dead := slices.DeleteFunc(overdue, func(node *api.Node) bool {
		said := verdicts[node.ID]
		if len(responsive) >= manyResponsive && (said == Reachable || said == Suspected) {
			said = Overloaded // whatever gossip has measured
		}
		grace := time.Duration(extraHeartbeats(said, many && p.reported[node.ID])) * period
		if node.Tunneled && said != Left {
			grace += graceTunneled
		}
		return !now.After(p.deadlines[node.ID].Add(grace))
	})
	return p.limitRate(dead, responsive, max(1, up/maxDownShare), now, period)
}

// limitRate returns at most limit of the expired nodes per period. responsive contains the overdue nodes whose
// machines respond. The caller holds mu.
func (p *heartbeats) limitRate(
	expired []*api.Node, responsive map[string]bool, limit int, now time.Time, period time.Duration,
) (down []*api.Node) {
	if now.Before(p.nextDeaths) {
		return nil
	}
	for _, node := range expired {
		if len(down) == limit {
			break
		}
		if responsive[node.ID] && len(responsive) >= manyResponsive {
			if now.Before(p.nextResponsive) {
				continue
			}
			p.nextResponsive = now.Add(responsivePeriods * period)
		}
		down, p.nextDeaths = append(down, node), now.Add(period)
	}
	return down
}

// alone reports whether only one node is known.
func (p *heartbeats) alone() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.deadlines) == 1
}

// forgetOthers forgets nodes that were removed.
func (p *heartbeats) forgetOthers(nodes []*api.Node) {
	gone := maps.Clone(p.deadlines)
	for _, node := range nodes {
		delete(gone, node.ID)
	}
	for id := range gone {
		delete(p.deadlines, id)
		delete(p.reported, id)
		delete(p.extended, id)
	}
}

// shortenDeadlines caps the deadlines of silent nodes once half of the live nodes have reported to this
// leader. The node whose failure caused the election is usually among the silent ones.
func (p *heartbeats) shortenDeadlines(nodes []*api.Node, then time.Time) {
	var silent []string
	alive := 0
	for _, node := range nodes {
		if node.Status.State == swarm.NodeStateDown {
			continue
		}
		if alive++; !p.reported[node.ID] {
			silent = append(silent, node.ID)
		}
	}
	if 2*len(silent) > alive {
		return
	}
	p.halfReported = true
	for _, id := range silent {
		if p.deadlines[id].After(then) {
			p.deadlines[id] = then
		}
	}
}

// heard records that a node is alive. Every request of the node counts.
func (d *Dispatcher) heard(nodeID string) {
	if t, err := d.currentLeadership(); err == nil {
		t.heartbeats.heard(nodeID, time.Now(), d.heartbeat(d.cfg.Store.View()))
	}
}

// watchHeartbeats declares silent nodes down until ctx ends.
func (t *leadership) watchHeartbeats(ctx context.Context) error {
	looked, before := time.Now(), t.heartbeat(t.cfg.Store.View())
	for pause := before / 4; ; {
		changed := t.cfg.Store.Changed(api.KindCluster)
		view := t.cfg.Store.View()
		period := t.heartbeat(view)
		now := time.Now()
		if period != before {
			t.heartbeats.setPeriod(now, period)
			t.hub.announcePeriod(period < before)
			before = period
		}
		if late := now.Sub(looked) - pause; late > pause/10 {
			t.heartbeats.extendDeadlines(late, now, period)
		}
		looked, pause = now, period/4
		if err := t.declareDead(ctx, view); err != nil && ctx.Err() == nil {
			// Without a quorum the managers cannot commit it. The next round tries again.
			t.cfg.Logger.Warn("failed to mark unresponsive nodes as down", "error", err)
		}
		if t.heartbeats.alone() { // no other node could take over the tasks, so the leader need not wake as often
			pause = period
		}
		select {
		case <-ctx.Done():
			return context.Canceled
		case <-changed:
		case <-time.After(pause):
		}
	}
}

// setPeriod gives every node enough time to learn the new heartbeat period. That includes overdue nodes: they may only
// seem overdue because this leader is late, and their next heartbeat may already follow the new period.
func (p *heartbeats) setPeriod(now time.Time, period time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for id := range p.deadlines {
		p.deadlines[id] = now.Add(2*missedMax*period + returnDelay(len(p.deadlines)))
	}
	clear(p.extended) // it was measured against the old period
}

// declareDead marks as down the nodes that expired returns.
func (t *leadership) declareDead(ctx context.Context, view *store.View) error {
	now := time.Now()
	var ops []api.Op
	for _, node := range t.heartbeats.expired(view.Nodes(), now, t.heartbeat(view), t.cfg.Liveness) {
		dead := *node
		dead.Status.State = swarm.NodeStateDown
		dead.Status.Message = messageNoHeartbeat
		dead.DownSince = now
		if t.cfg.Liveness(node.ID).MachineResponds() {
			dead.Survivors = survivorsOn(view, node)
		}
		dead.Kept = keptOn(view, &dead)
		ops = append(ops, api.NodeStatus(api.PartState, &dead))
		t.cfg.Logger.Warn("node is down", "node", node.ID, "hostname", node.Description.Hostname)
	}
	for len(ops) > 0 {
		n := min(len(ops), batchSize)
		if err := t.cfg.Propose(ctx, ops[:n]); err != nil {
			return err
		}
		ops = ops[n:]
	}
	return nil
}

// Liveness is whether the other nodes can reach a node that the leader does not hear from.
type Liveness int

const (
	// Unknown means that no other node was asked.
	Unknown Liveness = iota
	// Unreachable means that the node does not answer any other node.
	Unreachable
	// Suspected means that the other nodes have not given the node up yet.
	Suspected
	// Restarting means that the node's machine has just answered, but not its shoald, which restarts or lacks processor
	// time. The tasks may run.
	Restarting
	// Rebooted means that the node's address responds, but not its overlay networks, so its tasks have ended.
	Rebooted
	// Reachable means that the node has just answered another node.
	Reachable
	// Overloaded means that the other nodes have not given the node up, and that daemons wait long for a CPU.
	Overloaded
	// Left means that the node has announced that it leaves the swarm.
	Left
)

// graceTunneled is the additional time for a tunnel node. It covers an internet outage of 20 seconds, the recovery of
// the tunnel, and the node's search for the leader.
const graceTunneled = 30 * time.Second

const (
	// graceReachable is how many additional heartbeats a silent node may miss if it still answers other nodes. It may
	// lack processor time, or may not be able to open another connection.
	graceReachable = 12
	// graceOverloaded is the same during an overload, which the replacement of the node's tasks would prolong.
	graceOverloaded = 60
	// graceRestarting is the same for a node of which only the machine answers. A restart takes some seconds on a busy
	// machine, and the tasks go on meanwhile. They would be replaced if the node were declared down.
	graceRestarting = 7
	// graceSuspected is the same for a node that the others have not given up yet. They need about as long as three
	// heartbeats, and a little longer on busy machines.
	graceSuspected = 2
	// graceMostSilent is the same for every node that has reported to this leader, while more than half of the nodes
	// are silent. In that case the leader or its network connection is probably at fault.
	graceMostSilent = 3
	// maxDownShare limits how many nodes are declared down per heartbeat: one in maxDownShare live nodes, but at least
	// one. Starting their tasks elsewhere must not load the other nodes so much that these miss heartbeats too.
	maxDownShare = 10
	// If manyResponsive nodes are overdue although their machines respond, they probably share a cause such as an
	// overload, and their tasks still run. Only one of them is declared down per responsivePeriods heartbeats.
	manyResponsive, responsivePeriods = 3, 10
)

// extraHeartbeats returns how many additional heartbeats a silent node may miss. said is what the other nodes report
// of it; many is set if it has reported to this leader and more than half of the nodes are silent.
func extraHeartbeats(said Liveness, many bool) int {
	switch {
	case said == Overloaded:
		return graceOverloaded
	case said == Reachable:
		return graceReachable
	case said == Restarting, said == Rebooted: // one lost packet must not shorten the time for a restart
		return graceRestarting
	case many:
		return graceMostSilent
	case said == Suspected:
		return graceSuspected
	}
	return 0
}

// Halted declares a node down that says that it was halted. Its next report makes it ready again.
func (d *Dispatcher) Halted(ctx context.Context, nodeID string) error {
	t, err := d.currentLeadership()
	if err != nil {
		return err
	}
	node, err := member(t.cfg.Store.View(), nodeID)
	if err != nil || node.Status.State == swarm.NodeStateDown {
		return err
	}
	halted := *node
	halted.Status.State, halted.Status.Message, halted.DownSince = swarm.NodeStateDown, api.MessageHalted, time.Now()
	return t.cfg.Propose(ctx, []api.Op{api.NodeStatus(api.PartState, &halted)})
}
