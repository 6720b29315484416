package manager

import (
	"context"
	"net/http"
	"sync"
	"time"

	"shoal/control/api"
	"shoal/control/join"
	"shoal/control/raftnode"
	"shoal/internal/wait"
)

const (
	// enrolPause is how long a manager waits between two requests to become a Raft voter.
	enrolPause = 100 * time.Millisecond
	// enrolTimeout bounds one such request.
	enrolTimeout = 5 * time.Second
	// leaderless is how long a voter is without a leader before it asks whether it is still a member of Raft.
	leaderless = 2 * time.Second
)

// enrolment controls the goroutine that asks the leader to make this manager a Raft voter.
type enrolment struct {
	mu   sync.Mutex
	ctx  context.Context // Run's context, nil before Run
	stop func()          // stops the goroutine and waits for it; nil while none runs
}

// seek starts the enrolment, which lasts until ctx or StopEnrolment ends it.
func (m *Manager) seek(ctx context.Context) {
	m.enrolment.mu.Lock()
	m.enrolment.ctx = ctx
	m.enrolment.mu.Unlock()
	m.enrol()
}

// enrol starts askForVote unless it already runs or Run has not started yet.
func (m *Manager) enrol() {
	e := &m.enrolment
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.ctx == nil || e.stop != nil {
		return
	}
	ctx, cancel := context.WithCancel(e.ctx)
	done := make(chan struct{})
	go func() { defer close(done); m.askForVote(ctx) }()
	e.stop = func() { cancel(); <-done }
}

// StopEnrolment stops this manager from asking to be a Raft voter. Otherwise the leader could add it again right after
// removing it. resume starts the requests again.
func (m *Manager) StopEnrolment() (resume func()) {
	e := &m.enrolment
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.stop != nil {
		e.stop()
		e.stop = nil
	}
	return m.enrol
}

// askForVote asks the leader to make this manager a Raft voter whenever it is not one: because it is new, because it
// was a worker for a moment, or because the other managers have removed it. The same request updates the address of a
// voter that has moved.
func (m *Manager) askForVote(ctx context.Context) {
	for ctx.Err() == nil {
		changed := m.raft.Changed()
		if m.raft.IsVoter() && !m.raft.HasMoved() {
			var late <-chan time.Time
			if m.leader() == "" {
				late = time.After(leaderless)
			}
			select {
			case <-ctx.Done():
				return
			case <-changed:
				continue
			case <-late:
			}
		}
		limited, cancel := context.WithTimeout(ctx, enrolTimeout)
		if m.raft.LastIndex() == 0 {
			m.joinGroup(limited)
		}
		last := m.raft.HighestIndex()
		if !m.raft.MayVote() {
			last = min(last, 1) // the leader must not count on a vote that this manager would refuse
		}
		if err := join.AskToBeVoter(limited, m.client, m.cfg.Node.Managers(), m.cfg.Advertise, last); err != nil {
			m.cfg.Logger.Debug("this manager is not a Raft voter yet", "error", err)
		}
		cancel()
		wait.Sleep(ctx, enrolPause)
		if m.standsBy() {
			select {
			case <-ctx.Done():
			case <-changed:
			case <-time.After(standbyPause):
			}
		}
	}
}

// Joined waits until this manager is a Raft voter or the standby manager, and its store holds the cluster object.
func (m *Manager) Joined(ctx context.Context) error {
	for {
		voters, state := m.raft.Changed(), m.store.Changed(api.KindCluster, api.KindNode)
		if m.raft.IsVoter() && m.store.View().Cluster() != nil || m.standsBy() {
			return nil
		}
		select {
		case <-voters:
		case <-state:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// LeaveRaft removes this manager from Raft's members for good. It retries until it succeeds or ctx ends. The last
// manager needs no removal, unless another node is about to become a manager: then it first hands the state over to
// that node.
//
// wasAlone reports whether this manager was the only voter when the operator's request arrived. Only such a request may
// end the cluster. Any other request returns ErrLastManager instead, and the manager keeps working.
func (m *Manager) LeaveRaft(ctx context.Context, wasAlone bool) error {
	resume := m.StopEnrolment()
	m.handingOver.Store(true)
	defer m.handingOver.Store(false)
	var untried map[string]bool
	for {
		if len(untried) == 0 {
			untried = managersOf(m.store.View().Nodes())
			delete(untried, m.cfg.NodeID)
		}
		err := m.leaveOnce(ctx, untried, wasAlone)
		if err == nil {
			return nil
		}
		if api.KindOf(err) == api.Conflict { // only the kind of the leader's error reaches this node
			resume()
			return ErrLastManager
		}
		if wait.Sleep(ctx, enrolPause) != nil {
			return err
		}
	}
}

// leaveOnce makes one attempt to leave. A leader prefers a successor in untried, and deletes it from that set, because
// a successor that is also leaving may return the leadership.
func (m *Manager) leaveOnce(ctx context.Context, untried map[string]bool, wasAlone bool) error {
	voters := raftnode.Voters(m.raft.Members())
	isAlone := len(voters) == 1 && voters[0].ID == m.cfg.NodeID
	if isAlone && !wasAlone {
		return ErrLastManager
	}
	if isAlone || len(voters) == 0 {
		return m.awaitSuccessor()
	}
	if m.raft.IsLeader() {
		if _, err := m.checkManagerRemains(ctx, m.cfg.NodeID); err != nil {
			return err
		}
		next := successor(untried, m.raft.Members())
		delete(untried, next)
		if err := m.raft.TransferLeadership(ctx, next); err != nil {
			return err
		}
	}
	limited, cancel := context.WithTimeout(ctx, enrolTimeout)
	defer cancel()
	addr := m.leader()
	if addr == "" || addr == m.cfg.Advertise {
		return api.Errorf(api.Unavailable, "no other manager has become the leader yet")
	}
	return m.client.Call(limited, addr, http.MethodPost, leavePath, leaving{Down: true}, nil)
}

// awaitSuccessor returns an error while another node is to be a manager but is not a voter yet. That node was just
// promoted, or was removed while it restarted. It can get the state only from this manager.
func (m *Manager) awaitSuccessor() error {
	for _, n := range m.store.View().Nodes() {
		if n.ID != m.cfg.NodeID && staysManager(n) {
			return api.Errorf(api.Unavailable,
				"node %s is being promoted to manager and has not received the swarm's state yet", m.hostname(n.ID))
		}
	}
	return nil
}

// rejoinPause is how long Rejoin waits between two attempts.
const rejoinPause = time.Second

// LostLog reports whether this manager was a member of Raft before and has lost its log. It then ignores all Raft
// messages until Rejoin has succeeded.
func (m *Manager) LostLog() bool { return m.raft.LostLog() }

// Rejoin makes a manager that has lost its log a new member: the other managers remove it from Raft and add it again,
// since it no longer knows how it has voted. It retries until it succeeds or ctx ends.
func (m *Manager) Rejoin(ctx context.Context) error {
	for {
		err := m.rejoin(ctx)
		if err == nil || ctx.Err() != nil {
			return ctx.Err()
		}
		m.cfg.Logger.Warn("failed to rejoin as a new Raft member after this manager lost its log", "error", err)
		wait.Sleep(ctx, rejoinPause)
	}
}

func (m *Manager) rejoin(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	if m.raft.LostLog() {
		err = api.Errorf(api.Unavailable, "no other manager is known")
		for _, addr := range m.cfg.Node.Managers() { // only the leader accepts the request
			if addr == m.cfg.Advertise {
				continue
			}
			if err = m.client.Call(ctx, addr, http.MethodPost, leavePath, struct{}{}, nil); err == nil {
				break
			}
		}
		if err != nil {
			return err
		}
		m.raft.ClearLostLog()
	}
	return m.Joined(ctx)
}
