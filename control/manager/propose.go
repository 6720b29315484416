package manager

import (
	"context"
	"errors"
	"net/http"
	"time"

	"shoal/control/access"
	"shoal/control/api"
	"shoal/control/fsm"
	"shoal/control/rpc"
	"shoal/control/store"
)

// Bounds of a proposal that must first find the leader. An election takes well under a second, so the caller waits
// instead of getting an error.
const (
	leaderTimeout = 5 * time.Second
	forwardPause  = 20 * time.Millisecond
	// appliedWait bounds how long a manager waits until its own store holds what the leader has committed.
	appliedWait = 5 * time.Second
	// proposalTime is how long another manager may take to send its operations, and proposalMax how many bytes they
	// may have. That is more than the log accepts, so that the log refuses them with its own error message.
	proposalTime = 30 * time.Second
	proposalMax  = 2 * fsm.MaxCommandBytes
)

// The manager's own routes on the control port.
const (
	proposePath = "/propose"
	indexPath   = "/index"
	leavePath   = "/raft/leave"
	missesPath  = "/raft/misses"
	groupPath   = "/raft/group"
)

type proposal struct {
	Ops []api.Op
	// Author is trusted because only managers may forward proposals. Managers of earlier releases send none.
	Author store.Author `json:",omitempty"`
	// Restored is true if the operations bring back objects that a swarm has accepted once. The leader does not hold
	// them against its limits.
	Restored bool `json:",omitempty"`
}

type accepted struct{ Index uint64 }

// Propose commits the operations as one transaction and returns when this manager's own store holds them, see
// awaitApplied. A follower forwards them to the leader and returns the leader's refusal unchanged.
func (m *Manager) Propose(ctx context.Context, ops []api.Op) error {
	return m.propose(ctx, proposal{Ops: ops})
}

// Restore is Propose for operations that bring back objects of a saved state. The caller has checked them with
// store.CheckRestore.
func (m *Manager) Restore(ctx context.Context, ops []api.Op) error {
	return m.propose(ctx, proposal{Ops: ops, Restored: true})
}

func (m *Manager) propose(ctx context.Context, p proposal) error {
	p.Author = access.AuthorOf(ctx)
	timeout := time.NewTimer(leaderTimeout)
	defer timeout.Stop()
	for {
		index, err := m.proposeOnce(ctx, p)
		if err == nil {
			return m.awaitApplied(ctx, index)
		}
		if !safeToRetry(err) {
			return err
		}
		select {
		case <-time.After(forwardPause):
		case <-timeout.C:
			return err
		case <-ctx.Done():
			return err
		}
	}
}

// WhyNoLeader returns the error that Propose gives while there is no leader, for requests that go to the leader on
// another way.
func (m *Manager) WhyNoLeader(ctx context.Context) error { return m.raft.WhyNoLeader(ctx) }

// awaitApplied waits until this manager's store holds the commit at the index. A manager that is being demoted or cut
// off never receives it. After appliedWait the function therefore returns nil anyway, since the leader has committed
// the operations.
func (m *Manager) awaitApplied(ctx context.Context, index uint64) error {
	limited, cancel := context.WithTimeout(ctx, appliedWait)
	defer cancel()
	if err := m.raft.WaitApplied(limited, index); err != nil && ctx.Err() != nil {
		return err
	}
	return nil
}

func (m *Manager) proposeOnce(ctx context.Context, p proposal) (uint64, error) {
	index, err := m.raft.ProposeAs(ctx, p.Author, time.Now(), p.Ops)
	var elsewhere *rpc.NotLeaderError
	if !errors.As(err, &elsewhere) {
		return index, err
	}
	leads, end := m.whileLeads(ctx, elsewhere.Leader)
	defer end()
	var reply accepted
	err = m.client.CallUnless(ctx, leads, elsewhere.Leader, http.MethodPost, proposePath, p, &reply)
	return reply.Index, err
}

// whileLeads returns a context that ends once another manager than that at addr is known to lead. A request to a
// machine without power would otherwise wait for seconds.
func (m *Manager) whileLeads(ctx context.Context, addr string) (context.Context, context.CancelFunc) {
	ctx, end := context.WithCancel(ctx)
	go func() {
		defer end()
		for ctx.Err() == nil {
			changed := m.raft.Changed()
			if _, now := m.raft.Leader(); now != "" && now != addr {
				return
			}
			select {
			case <-changed:
			case <-ctx.Done():
			}
		}
	}()
	return ctx, end
}

// safeToRetry reports whether the operations certainly reached no leader, because the leader has changed or is gone.
// They may then be proposed again.
func safeToRetry(err error) bool {
	var elsewhere *rpc.NotLeaderError
	var notSent *rpc.NotSentError
	return errors.As(err, &elsewhere) || errors.As(err, &notSent)
}

// servePropose refuses a forwarded proposal before it reads the operations, which may be large. A leader that has just
// restarted would check them against an empty store.
func (m *Manager) servePropose(w http.ResponseWriter, r *http.Request) error {
	if err := m.RequireReadyLeader(); err != nil {
		return err
	}
	return rpc.JSON(m.proposeForwarded)(w, r)
}

// proposeForwarded proposes the operations that another manager has forwarded.
func (m *Manager) proposeForwarded(ctx context.Context, _ string, in proposal) (accepted, error) {
	if !in.Restored {
		if err := store.CheckLimits(m.store.View(), in.Ops); err != nil {
			return accepted{}, err // the other manager may be of a version with other limits
		}
	}
	now := time.Now()
	index, err := m.raft.ProposeAs(ctx, in.Author, now, withLeaderTime(now, in.Ops))
	return accepted{index}, err
}

// withLeaderTime replaces the times in status operations of another manager by the leader's time, because the planners
// measure durations by the leader's clock.
func withLeaderTime(now time.Time, ops []api.Op) []api.Op {
	now = now.UTC()
	for _, op := range ops {
		if op.Action != api.ActionStatus {
			continue
		}
		switch o := op.Object.(type) {
		case *api.Task:
			o.Status.Timestamp = now
		case *api.Node:
			if !o.DownSince.IsZero() {
				o.DownSince = now
			}
		}
	}
	return ops
}
