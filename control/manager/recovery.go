package manager

import (
	"context"
	"net/http"
	"time"

	"shoal/control/api"
	"shoal/control/backup"
	"shoal/control/raftnode"
	"shoal/control/store"
	"shoal/internal/wait"
)

const (
	// groupPeriod is how often a leader asks the managers that do not answer over Raft whether they belong to a newer
	// Raft group.
	groupPeriod = 2 * time.Second
	// groupWait bounds one such request.
	groupWait = time.Second
)

// groupReply holds the number of a manager's Raft group, see raftnode.Node.Group.
type groupReply struct {
	Group uint64 `json:"Group"`
}

// serveGroup returns this manager's Raft group to any node, including one that this manager no longer counts as a
// manager.
func (m *Manager) serveGroup(context.Context, string, struct{}) (groupReply, error) {
	group, err := m.raft.Group()
	return groupReply{group}, err
}

// groupOf asks a manager for the number of its Raft group. A manager of an older version does not have this route and
// belongs to group 0.
func (m *Manager) groupOf(ctx context.Context, addr string) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, groupWait)
	defer cancel()
	var reply groupReply
	err := m.client.Call(ctx, addr, http.MethodPost, groupPath, struct{}{}, &reply)
	if api.KindOf(err) == api.NotFound {
		return 0, nil
	}
	return reply.Group, err
}

// watchGroups calls Node.Superseded when a manager that Raft cannot reach was made the only member of a newer group
// (`swarm init --force-new-cluster`). This manager must then stop leading for good: otherwise two clusters would give
// orders to the same nodes.
func (m *Manager) watchGroups(ctx context.Context) error {
	for {
		changed, members := m.raft.Changed(), m.raft.Members()
		if by := m.newerGroup(ctx, members); by != "" {
			m.cfg.Logger.Error("another manager was recovered with --force-new-cluster: this manager discards its "+
				"state and becomes a worker", "manager", by)
			m.cfg.Node.Superseded(by)
		}
		var again <-chan time.Time
		if raftnode.CountReachable(members) < len(members) {
			changed, again = nil, time.After(groupPeriod)
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-changed:
		case <-again:
		}
	}
}

// newerGroup returns the address of a manager that belongs to a newer group, "" when none is found.
func (m *Manager) newerGroup(ctx context.Context, members []raftnode.Member) string {
	own, err := m.raft.Group()
	if err != nil {
		return ""
	}
	for _, member := range members {
		if member.Reachable {
			continue
		}
		if group, err := m.groupOf(ctx, member.Addr); err == nil && group > own {
			return member.Addr
		}
	}
	return ""
}

// joinGroup makes this manager, which has no log yet, a member of the newest group that any reachable manager belongs
// to. askForVote calls it again before its next request, so a manager that does not answer now is asked later.
func (m *Manager) joinGroup(ctx context.Context) {
	var newest uint64
	for _, addr := range m.cfg.Node.Managers() {
		if group, err := m.groupOf(ctx, addr); err == nil && addr != m.cfg.Advertise {
			newest = max(newest, group)
		}
	}
	if own, err := m.raft.Group(); err != nil || newest <= own {
		return
	}
	if err := m.raft.JoinGroup(newest); err != nil {
		m.cfg.Logger.Error("failed to join the recovered Raft group", "error", err)
	}
}

// TakeOver waits until this manager leads the new Raft group that Config.Recover made, and then demotes the other
// managers, whose majority was given up, to workers. One that comes back joins as a worker and keeps its tasks.
func (m *Manager) TakeOver(ctx context.Context) error {
	if err := m.untilLeading(ctx); err != nil {
		return err
	}
	for {
		err := m.Propose(ctx, backup.DemoteOthers(m.store.View(), m.cfg.NodeID))
		if api.KindOf(err) != api.OutOfSequence || ctx.Err() != nil {
			return err
		} // the leader's own loops have changed one of the nodes meanwhile: try again
	}
}

// BootstrapFrom creates a cluster from a saved state, with this manager as its only one. It then proposes the
// operations that ops derives from the restored state.
func (m *Manager) BootstrapFrom(ctx context.Context, saved *store.View, ops func(*store.View) ([]api.Op, error)) error {
	if err := m.raft.Bootstrap(); err != nil {
		return err
	}
	if err := m.untilLeading(ctx); err != nil {
		return err
	}
	if err := m.raft.Restore(ctx, saved); err != nil {
		return err
	}
	changes, err := ops(m.store.View())
	if err != nil {
		return err
	}
	return m.Propose(ctx, changes)
}

// untilLeading waits until this manager leads and has applied its whole log.
func (m *Manager) untilLeading(ctx context.Context) error {
	for m.raft.Barrier(ctx) != nil {
		if wait.Sleep(ctx, leadPause) != nil {
			return api.Errorf(api.Unavailable, "timed out waiting for this manager to become the only manager: %w",
				ctx.Err())
		}
	}
	return nil
}
