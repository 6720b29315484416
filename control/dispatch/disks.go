package dispatch

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/rpc"
	"shoal/internal/wait"
)

const (
	// raisePeriod is how often all nodes raise their disk counters. A younger copy of a disk may count as current.
	raisePeriod = 10 * time.Minute
	// sessionHold and startHold limit how long a request for a session, and a check before a node's start, wait for a
	// verdict. They are shorter than the callers' timeouts.
	sessionHold, startHold = 2 * time.Second, 500 * time.Millisecond
)

// incumbent is what a leader knows about the machine that runs a node.
type incumbent struct {
	host    string // empty until this leader has admitted a machine
	counter uint64 // the highest counter that the node has reported to this leader
	// heard is the time of the last report, and gap is the longest recent time between two reports.
	heard time.Time
	gap   time.Duration
	// challenge is the last order that was caused by a rival. order is the order that the stream must send next.
	challenge, order *api.DiskOrder
}

// verdict is the decision about a machine that wants to run a node.
type verdict int

const (
	admitted verdict = iota
	undecided
	rejected
)

// judge decides about a machine. Only a recorded fact rejects it: the incumbent has raised its counter after the
// machine appeared, so there are two disks. A timeout can only admit a machine, and never one with an older disk while
// the node is up. judge may set a new challenge.
func (in *incumbent) judge(node *api.Node, m api.Machine, now time.Time, period time.Duration) verdict {
	older := m.Disk.OlderThan(in.recorded(node))
	silent := now.Sub(in.heard) > missedMax*max(period, in.gap)
	switch {
	case isClaimed(m):
		return admitted
	case !in.differs(node, m) && (!older || silent):
		return admitted
	case !in.differs(node, m): // an honest node's delayed request may also contain an earlier counter
		return undecided
	case silent && (!older || node.Status.State == swarm.NodeStateDown):
		return admitted
	}
	rival := api.Rival{Host: m.Host}
	if m.Disk != nil {
		rival.Counter = m.Disk.Counter
	}
	answered := in.challenge != nil && in.counter > in.challenge.Above
	if answered && *in.challenge.Rival == rival && !silent {
		return rejected
	}
	if in.challenge == nil || answered && !silent {
		in.challenge = &api.DiskOrder{Above: max(in.recorded(node), rival.Counter), Rival: &rival}
		in.order = in.challenge
	}
	return undecided
}

func isClaimed(m api.Machine) bool { return m.Disk != nil && m.Disk.Claimed }

func (in *incumbent) recorded(node *api.Node) uint64 { return max(in.counter, node.DiskCounter) }

func (in *incumbent) address(node *api.Node) string { return cmp.Or(in.host, node.Status.Addr) }

// differs reports whether the machine has another address than the incumbent.
func (in *incumbent) differs(node *api.Node, m api.Machine) bool {
	return m.Host != "" && in.address(node) != "" && m.Host != in.address(node)
}

// admit makes the machine the incumbent, and returns the first order of its session.
func (in *incumbent) admit(node *api.Node, m api.Machine, now time.Time) *api.DiskOrder {
	order := &api.DiskOrder{Above: in.recorded(node)}
	if in.differs(node, m) {
		order.Replaces = in.address(node)
	}
	*in = incumbent{host: m.Host, counter: in.counter, heard: now}
	return order
}

// incumbents contains the incumbents by node ID.
type incumbents struct {
	began time.Time
	// raised signals that a counter may have to be recorded.
	raised chan struct{}

	mu     sync.Mutex
	byNode map[string]*incumbent
}

func newIncumbents() *incumbents {
	return &incumbents{began: time.Now(), raised: make(chan struct{}, 1), byNode: map[string]*incumbent{}}
}

// with calls use under the lock. A node that has not reported yet counts as heard at the start of the leadership.
func (all *incumbents) with(nodeID string, use func(*incumbent)) {
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.byNode[nodeID] == nil {
		all.byNode[nodeID] = &incumbent{heard: all.began}
	}
	use(all.byNode[nodeID])
}

// heard records a heartbeat or a report.
func (all *incumbents) heard(nodeID string, counter uint64, now time.Time) {
	all.with(nodeID, func(in *incumbent) {
		in.heard, in.gap = now, max(now.Sub(in.heard), in.gap*7/8)
		if counter > in.counter {
			in.counter = counter
			select {
			case all.raised <- struct{}{}:
			default:
			}
		}
	})
}

// takeOrder returns the order that the node's stream must send, or nil.
func (all *incumbents) takeOrder(nodeID string) (order *api.DiskOrder) {
	all.with(nodeID, func(in *incumbent) { order, in.order = in.order, nil })
	return order
}

// CheckMachine returns an rpc.RejectedError if a machine that is about to start must not run the node, or not yet. A
// machine with a current disk may start without a verdict, because it has probably just changed its address.
func (d *Dispatcher) CheckMachine(ctx context.Context, nodeID string, m api.Machine) error {
	t, err := d.admit(nodeID)
	if err == nil {
		_, err = t.awaitVerdict(ctx, nodeID, m, false)
	}
	return err
}

// awaitVerdict returns an error unless the machine is admitted. For a session, it also makes the machine the incumbent,
// and returns the session's first order.
func (t *leadership) awaitVerdict(
	ctx context.Context, nodeID string, m api.Machine, session bool,
) (first *api.DiskOrder, _ error) {
	if _, err := netip.ParseAddr(m.Host); m.Disk != nil && (err != nil || m.Disk.Counter > api.DiskCounterMax) {
		return nil, api.Errorf(api.Invalid, "invalid address %.64q or disk counter %d", m.Host, m.Disk.Counter)
	}
	hold := startHold
	if session {
		hold = sessionHold
	}
	for began := time.Now(); ; {
		view, now := t.cfg.Store.View(), time.Now()
		node, err := member(view, nodeID)
		if err != nil {
			return nil, err
		}
		result, original, stale := admitted, "", false
		t.incumbents.with(nodeID, func(in *incumbent) {
			original, stale = in.address(node), in.differs(node, m) && m.Disk.OlderThan(in.recorded(node))
			isSelf, mustYield := nodeID == t.cfg.Self.NodeID, !session && !isClaimed(m)
			switch {
			case node.ProtocolVersion() < api.DiskVersion: // the node cannot answer a challenge
			case isSelf && m.Host == t.cfg.Self.Host:
			case isSelf && mustYield: // the leader's own machine is certainly running
				result = rejected
			case stale && mustYield && len(node.Survivors) > 0: // only the original's daemon is down
				result = undecided
			default:
				result = in.judge(node, m, now, t.heartbeat(view))
			}
			if result == admitted && session {
				first = in.admit(node, m, now)
				first.Leader = t.cfg.Self
			}
		})
		if session && (!stale || result == admitted) { // a waiting older disk must not keep the node from going down
			t.heard(nodeID)
		}
		switch result {
		case admitted:
			return first, nil
		case rejected:
			return nil, t.cfg.RejectCopy(node, m.Host, original)
		case undecided:
			t.hub.wake(nodeID)
		}
		if time.Since(began) < hold && wait.Sleep(ctx, collectWindow) == nil {
			continue
		}
		if !stale && !session {
			return nil, nil
		}
		return nil, &rpc.RejectedError{Reason: rpc.Contested, Original: original,
			Message: fmt.Sprintf("node %s may still be running at %s", node.Description.Hostname, original)}
	}
}

// wake wakes the node's stream, if it has one.
func (h *hub) wake(nodeID string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if s := h.streams[nodeID]; s != nil {
		s.wakeUp()
	}
}

// watchDisks makes all nodes raise their counters every raisePeriod, and records the counters. It collects them for
// longer in a larger cluster, so that a round or a change of the leader costs only a few Raft entries.
func (t *leadership) watchDisks(ctx context.Context) error {
	rounds := time.NewTicker(raisePeriod)
	defer rounds.Stop()
	for {
		select {
		case <-ctx.Done():
			return context.Canceled
		case <-rounds.C:
			t.orderRound()
		case <-t.incumbents.raised:
		}
		if wait.Sleep(ctx, returnDelay(len(t.cfg.Store.View().Nodes()))) != nil {
			return context.Canceled
		}
		for ops := range slices.Chunk(t.counterOps(), batchSize) {
			// The next round repeats a failed write. Until then, this leader remembers the counters.
			if err := t.cfg.Propose(ctx, ops); err != nil && ctx.Err() == nil {
				t.cfg.Logger.Warn("failed to record the disk counters of nodes", "error", err)
			}
		}
	}
}

// orderRound orders every node to raise its counter, and forgets removed nodes.
func (t *leadership) orderRound() {
	view := t.cfg.Store.View()
	t.incumbents.mu.Lock()
	for id, in := range t.incumbents.byNode {
		in.order = cmp.Or(in.order, &api.DiskOrder{})
		if view.Node(id) == nil {
			delete(t.incumbents.byNode, id)
		}
	}
	t.incumbents.mu.Unlock()
	for _, node := range view.Nodes() {
		t.hub.wake(node.ID)
	}
}

// counterOps returns the operations that record the reported counters.
func (t *leadership) counterOps() (ops []api.Op) {
	view := t.cfg.Store.View()
	if view.Cluster().AgreedVersion().Managers < api.DiskVersion {
		return nil
	}
	for _, node := range view.Nodes() {
		report := &api.Node{}
		report.ID = node.ID
		t.incumbents.with(node.ID, func(in *incumbent) { report.DiskCounter = in.counter })
		if report.DiskCounter > node.DiskCounter {
			ops = append(ops, api.NodeStatus(api.PartDisk, report))
		}
	}
	return ops
}
