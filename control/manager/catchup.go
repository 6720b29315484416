package manager

import (
	"context"
	"errors"
	"net/http"
	"time"

	"shoal/control/api"
	"shoal/control/rpc"
	"shoal/control/store"
	"shoal/internal/wait"
)

// catchUpPause is how long a manager waits before it asks the leader again for the commit index.
const catchUpPause = 50 * time.Millisecond

// AwaitCaughtUp waits until this manager's store holds everything that was committed before the manager started. Until
// then the store may lack writes that this manager has acknowledged earlier. It fails with api.Unavailable when ctx
// ends first.
func (m *Manager) AwaitCaughtUp(ctx context.Context) error {
	select {
	case <-m.caughtUp:
		return nil
	case <-ctx.Done():
		return api.Errorf(api.Unavailable, "this manager has just started and has not caught up with the cluster "+
			"state: no other manager could report the current state")
	}
}

// CaughtUp reports whether AwaitCaughtUp would return nil immediately.
func (m *Manager) CaughtUp() bool {
	select {
	case <-m.caughtUp:
		return true
	default:
		return false
	}
}

// catchUp asks the leader for the commit index, waits until this manager has applied it, and closes caughtUp.
func (m *Manager) catchUp(ctx context.Context) {
	for ctx.Err() == nil {
		if index, err := m.leaderIndex(ctx, indexRequest{Sure: true}); err == nil &&
			m.raft.WaitApplied(ctx, index) == nil {
			close(m.caughtUp)
			return
		}
		wait.Sleep(ctx, catchUpPause)
	}
}

// AwaitLatest waits until this manager's store holds every write that any manager had acknowledged before the call. It
// returns at once when no leader answers: the write that follows then fails with a better error message.
func (m *Manager) AwaitLatest(ctx context.Context) {
	index, err := m.leaderIndex(ctx, indexRequest{})
	if errors.As(err, new(*rpc.NotLeaderError)) { // another one may lead by now
		index, err = m.leaderIndex(ctx, indexRequest{})
	}
	if err == nil {
		_ = m.raft.WaitApplied(ctx, index) // an error means that ctx has ended, and the request with it
	}
}

// indexRequest is a request for the leader's commit index. Sure makes the leader first verify that it still leads,
// which costs a log entry.
type indexRequest struct{ Sure bool }

// leaderIndex returns an index up to which everything is committed, as reported by the leader.
func (m *Manager) leaderIndex(ctx context.Context, ask indexRequest) (uint64, error) {
	if m.raft.IsLeader() {
		return m.appliedIndex(ctx, ask)
	}
	addr := m.leader()
	if addr == "" {
		return 0, &rpc.NotLeaderError{}
	}
	leads, end := m.whileLeads(ctx, addr)
	defer end()
	var reply accepted
	err := m.client.Call(leads, addr, http.MethodPost, indexPath, ask, &reply)
	if err != nil && leads.Err() != nil && ctx.Err() == nil {
		return 0, &rpc.NotLeaderError{Leader: m.leader()}
	}
	return reply.Index, err
}

// appliedIndex returns the index that the leader has applied. A new leader first applies everything that its
// predecessor committed.
func (m *Manager) appliedIndex(ctx context.Context, ask indexRequest) (uint64, error) {
	if ask.Sure || !m.leaderReady.Load() {
		if err := m.raft.Barrier(ctx); err != nil {
			return 0, err
		}
	}
	return m.store.View().Index(), nil
}

// serveIndex returns the commit index to another manager.
func (m *Manager) serveIndex(ctx context.Context, _ string, ask indexRequest) (accepted, error) {
	if err := m.requireLeader(); err != nil {
		return accepted{}, err
	}
	index, err := m.appliedIndex(ctx, ask)
	return accepted{index}, err
}

// staleAfter is how long a manager may be without a leader before its state counts as stale. An election takes well
// under a second.
const staleAfter = 4 * time.Second

// Stale reports whether this manager has been without a leader for longer than an election takes.
func (m *Manager) Stale() bool {
	return m.leader() == "" && time.Since(m.lastLeaderContact()) > staleAfter
}

// DisplayStore returns the store to display the cluster from. That is this manager's own store once it holds
// everything that was committed before the manager started. Until then, if no manager leads, it is the last state on
// this manager's disk. stale reports whether the state may be outdated. Callers must not base decisions on it.
func (m *Manager) DisplayStore() (s *store.Store, stale bool) {
	stale = m.Stale()
	// Once the last known state was shown, it stays until the replay has ended. The replay begins at an older state.
	if m.CaughtUp() || !stale && !m.showsKnown.Load() {
		return m.store, stale
	}
	m.showsKnown.Store(true)
	m.lastKnown.Do(func() {
		known, err := m.raft.LastKnown()
		if err != nil {
			m.cfg.Logger.Warn("failed to read the last known cluster state from disk", "error", err)
			known = m.store
		}
		m.known = known
	})
	return m.known, true
}

// lastLeaderContact returns when this manager last had contact with a leader, or its start time if that is later.
func (m *Manager) lastLeaderContact() time.Time {
	if heard := m.raft.LastContact(); heard.After(m.started) {
		return heard
	}
	return m.started
}
