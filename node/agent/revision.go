package agent

import (
	"context"
	"math"
	"sync"
	"time"

	"shoal/control/api"
)

// withdrawnTimeout bounds how long the agent waits for other nodes to confirm that they dropped the endpoints of
// ended tasks.
const withdrawnTimeout = 5 * time.Second

// appliedRevision tracks which revision of the managers' state this node has applied. A revision counts as applied
// once the network is programmed and the tasks that ended have left nothing behind, neither on this node nor in the
// endpoint tables of other nodes.
type appliedRevision struct {
	mu sync.Mutex
	// revision is that of the newest assignment, network what the node's network has applied.
	revision uint64
	network  api.AppliedRevision
	// wanted is the revision that the managers want confirmed, reported what the last report said.
	wanted   uint64
	reported api.AppliedRevision
	// endedTasks maps each ended task that may have left something behind to the last revision that the managers made
	// before they learned of its end.
	endedTasks map[string]uint64
	// cleanedUp are those of endedTasks that have left nothing on this node.
	cleanedUp map[string]bool
	// confirm is signalled when the agent should ask other nodes about cleanedUp. requestReport is called when the
	// managers should get a report.
	confirm       chan struct{}
	requestReport func()
}

func newAppliedRevision(revision uint64, reached func()) *appliedRevision {
	return &appliedRevision{
		revision: revision, endedTasks: map[string]uint64{}, cleanedUp: map[string]bool{},
		confirm: make(chan struct{}, 1), requestReport: reached,
	}
}

// taskEnding keeps the applied revision below the one at which the managers learn of the task's end. It must be
// called before the end is reported.
func (l *appliedRevision) taskEnding(taskID string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, held := l.endedTasks[taskID]; !held {
		l.endedTasks[taskID] = l.revision
	}
}

// taskEndedBefore keeps the applied revision at 0 for a task of an earlier run, because the managers may have learned
// of its end at any revision.
func (l *appliedRevision) taskEndedBefore(taskID string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.endedTasks[taskID] = 0
}

// taskCleanedUp records that nothing of the task is left on this node.
func (l *appliedRevision) taskCleanedUp(taskID string) {
	l.mu.Lock()
	if _, held := l.endedTasks[taskID]; held {
		l.cleanedUp[taskID] = true
	}
	l.mu.Unlock()
	l.notify()
}

// noteAssignment records an assignment. It is called after the task runners got its tasks.
func (l *appliedRevision) noteAssignment(m api.Assignment) {
	l.mu.Lock()
	if !hasChanges(m) {
		l.network = l.network.Skip(l.revision, m.Revision)
	}
	l.revision = m.Revision
	if m.Confirm {
		l.wanted = m.Revision
	}
	l.mu.Unlock()
	l.notify()
}

// hasChanges reports whether an assignment contains anything but a revision.
func hasChanges(m api.Assignment) bool { return m.Full || len(m.Ops) > 0 }

// current returns what the node has applied. The caller holds mu.
func (l *appliedRevision) current() api.AppliedRevision {
	lowest := uint64(math.MaxUint64)
	for _, held := range l.endedTasks {
		lowest = min(lowest, held)
	}
	return l.network.AtMost(lowest)
}

// notify asks for a confirmation by other nodes, or for a report to the managers, if either is due.
func (l *appliedRevision) notify() {
	l.mu.Lock()
	asked, now := l.wanted > l.reported.Complete, l.current()
	reached := asked && now.Complete >= l.wanted || l.wanted > l.reported.On() && now.On() >= l.wanted
	confirm := asked && len(l.cleanedUp) > 0
	l.mu.Unlock()
	if confirm {
		select {
		case l.confirm <- struct{}{}:
		default:
		}
	}
	if reached {
		l.requestReport()
	}
}

// confirmEndedTasks asks the other nodes whether they have dropped the endpoints of ended tasks. It asks whenever the
// managers want a revision confirmed, and once for all tasks that have ended since the last time.
func (a *Agent) confirmEndedTasks(ctx context.Context) {
	l := a.applied
	for {
		select {
		case <-ctx.Done():
			return
		case <-l.confirm:
		}
		l.mu.Lock()
		batch := l.cleanedUp
		l.cleanedUp = map[string]bool{}
		l.mu.Unlock()
		if len(batch) == 0 {
			continue
		}
		inner, cancel := context.WithTimeout(ctx, a.cfg.scaleTimeout(withdrawnTimeout))
		missing := a.cfg.Endpoints.AwaitWithdrawn(inner)
		cancel()
		if len(missing) > 0 && ctx.Err() == nil {
			a.cfg.Logger.Warn("failed to confirm that all nodes have removed the endpoints of ended tasks",
				"tasks", len(batch), "silent", missing)
		}
		l.mu.Lock()
		for id := range batch {
			delete(l.endedTasks, id)
		}
		l.mu.Unlock()
		l.notify()
	}
}

// Revision returns the revision of the newest assignment that the agent has applied completely.
func (a *Agent) Revision() uint64 {
	a.applied.mu.Lock()
	defer a.applied.mu.Unlock()
	return a.applied.revision
}

// NetworkApplied records that the node's network has applied the revision, except on the lagging networks. Each is a
// network's id or the name of a namespace.
func (a *Agent) NetworkApplied(revision uint64, laggingNetworks ...string) {
	l := a.applied
	l.mu.Lock()
	l.network = l.network.Advance(revision, laggingNetworks...)
	l.mu.Unlock()
	l.notify()
}

// AppliedRevision returns what this node has applied, for the next report to the managers. The ends of its tasks are
// then applied on all nodes.
func (a *Agent) AppliedRevision() api.AppliedRevision {
	l := a.applied
	l.mu.Lock()
	defer l.mu.Unlock()
	l.reported = l.current()
	return l.reported
}
