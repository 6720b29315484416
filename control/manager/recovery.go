package manager

import (
	"context"
	"errors"
	"net"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/backup"
	"shoal/control/ca"
	"shoal/control/raftnode"
	"shoal/control/rpc"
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

// groupOf asks a manager for the number of its Raft group. A manager of an older version does not have this route and
// belongs to group 0.
func (m *Manager) groupOf(ctx context.Context, addr string) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, groupWait)
	defer cancel()
	var reply groupReply
	err := m.client.Call(ctx, addr, http.MethodPost, groupPath, api.Machine{}, &reply)
	if api.KindOf(err) == api.NotFound {
		return 0, nil
	}
	return reply.Group, err
}

// watchGroups detects that a manager which Raft cannot reach belongs to a newer group, after `swarm init
// --force-new-cluster` or a restore. This manager must then stop leading for good: otherwise two clusters would give
// orders to the same nodes.
func (m *Manager) watchGroups(ctx context.Context) error {
	for round := 0; ; round++ {
		changed := m.raft.Changed()
		members := m.raft.Members()
		for _, member := range members {
			if !member.Reachable {
				m.compareGroup(ctx, member.Addr)
			}
		}
		var again <-chan time.Time
		if raftnode.CountReachable(members) < len(members) {
			m.askDownWorker(ctx, round)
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

// askDownWorker asks one of the workers that are down whether this manager was removed. The recovered manager may have
// been replaced since, by a worker that was promoted. Only that worker's own response counts, because its address may
// now belong to a machine that tests a backup.
func (m *Manager) askDownWorker(ctx context.Context, round int) {
	down := slices.DeleteFunc(slices.Clone(m.store.View().Nodes()), func(n *api.Node) bool {
		return n.IsManager() || n.Tunneled || n.Status.State != swarm.NodeStateDown || n.Status.Addr == ""
	})
	if len(down) == 0 {
		return
	}
	worker := down[round%len(down)]
	_, err := m.groupOf(ctx, net.JoinHostPort(worker.Status.Addr, strconv.Itoa(api.ControlPort)))
	if rejection := rpc.FinalRejection(err); rejection != nil && rejection.Manager == worker.ID {
		m.cfg.Node.Expel(rejection)
	}
}

// compareGroup ends this manager's work if the manager at addr has removed it, or belongs to a newer group. It
// reports whether that is the case.
func (m *Manager) compareGroup(ctx context.Context, addr string) bool {
	own, err := m.raft.Group()
	if err != nil {
		return false
	}
	group, err := m.groupOf(ctx, addr)
	rejection, rejected := errors.AsType[*rpc.RejectedError](err)
	switch {
	case rejected && (rejection.Reason == rpc.Removed || rejection.Group > own):
		// The newer group may have no record of the removal, for example because an upgrade was pending.
		m.cfg.Node.Expel(&rpc.RejectedError{Reason: rpc.Removed, Message: rejection.Message})
	case err == nil && group > own:
		m.cfg.Logger.Error("another manager has recovered the cluster: this manager discards its state and becomes "+
			"a worker", "manager", addr)
		m.cfg.Node.Superseded(addr)
	default:
		return false
	}
	return true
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
// managers, whose majority was given up, to workers. One that comes back joins as a worker and keeps its tasks. If
// there were other managers, it also replaces the join tokens.
func (m *Manager) TakeOver(ctx context.Context) error {
	if err := m.untilLeading(ctx); err != nil {
		return err
	}
	return m.proposeRecovery(ctx, func(v *store.View) ([]api.Op, error) {
		ops := backup.DemoteOthers(v, m.cfg.NodeID)
		if len(ops) == 0 {
			return nil, nil // the only manager is changing its address
		}
		tokens, err := replaceTokens(v)
		return append(ops, tokens...), err
	})
}

// proposeRecovery proposes what plan returns. It tries again if the leader's own loops have changed an object.
func (m *Manager) proposeRecovery(ctx context.Context, plan func(*store.View) ([]api.Op, error)) error {
	for {
		ops, err := plan(m.store.View())
		if err == nil {
			err = m.Propose(ctx, ops)
		}
		if api.KindOf(err) != api.OutOfSequence || ctx.Err() != nil {
			return err
		}
	}
}

// replaceTokens returns the operation that replaces the join tokens. A recovered state may be older than their last
// rotation, so it may contain tokens that have leaked.
func replaceTokens(v *store.View) ([]api.Op, error) {
	c := v.Cluster().Copy()
	for tokens, cert := range map[*swarm.JoinTokens][]byte{
		&c.JoinTokens: c.CACert, &c.CARotation.JoinTokens: c.CARotation.Cert,
	} {
		if len(cert) == 0 {
			continue
		}
		root, err := ca.ParseAuthority(cert)
		if err != nil {
			return nil, err
		}
		*tokens = swarm.JoinTokens{Worker: ca.NewToken(root).Reveal(), Manager: ca.NewToken(root).Reveal()}
	}
	return []api.Op{api.Update(c)}, nil
}

// BootstrapFrom creates a cluster from a saved state, with this manager as its only one. It then replaces the join
// tokens, and proposes the operations that ops derives from the restored state.
func (m *Manager) BootstrapFrom(ctx context.Context, saved *store.View, ops func(*store.View) ([]api.Op, error)) error {
	// The group must be newer than that of the lost managers, in case they return. A backup does not contain their
	// number, but it counts recoveries from zero or from the time of an earlier restore.
	if err := m.raft.JoinGroup(uint64(max(time.Now().Unix(), 1))); err != nil {
		return err
	}
	if err := m.raft.Bootstrap(); err != nil {
		return err
	}
	if err := m.untilLeading(ctx); err != nil {
		return err
	}
	if err := m.raft.Restore(ctx, saved); err != nil {
		return err
	}
	if err := m.proposeRecovery(ctx, replaceTokens); err != nil {
		return err
	}
	return m.proposeRecovery(ctx, ops)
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
