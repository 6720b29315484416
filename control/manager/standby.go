package manager

import (
	"context"
	"slices"
	"time"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/api/problem"
	"shoal/control/raftnode"
	"shoal/control/store"
	"shoal/internal/wait"
)

// Two voters tolerate no failure. With labels.StandbyManager, only the leader of exactly two managers has a vote. The
// other manager, the standby manager, receives the log, so that an operator can force a new cluster there. The rule
// depends only on the number of managers: a third manager, or the departure of the leader, gives the standby its vote.

// standbyPause is the time between two requests of a standby manager for its vote.
const standbyPause = time.Second

func allowsStandby(v *store.View) bool {
	return v.Cluster() != nil && labels.AllowsStandbyManager(v.Cluster().Spec.Labels)
}

// partnerOf returns the other manager if the node is one of two managers that have only one vote, and otherwise "".
func partnerOf(v *store.View, id string) string {
	if !allowsStandby(v) || !staysManager(v.Node(id)) {
		return ""
	}
	others := slices.DeleteFunc(slices.Clone(v.Nodes()), func(n *api.Node) bool {
		return n.ID == id || !staysManager(n)
	})
	if len(others) != 1 {
		return ""
	}
	return others[0].ID
}

// standby returns the manager to which this leader gives no vote, or "".
func (m *Manager) standby() string {
	if m.handingOver.Load() {
		return ""
	}
	return partnerOf(m.store.View(), m.cfg.NodeID)
}

// standsBy reports whether this manager is the standby manager, and has received the state up to its admission.
func (m *Manager) standsBy() bool {
	v := m.store.View()
	return !m.raft.IsVoter() && partnerOf(v, m.cfg.NodeID) != "" && v.Node(m.cfg.NodeID).ManagerStatus != nil
}

// withdrawVote takes the vote from the standby manager, once no third member remains.
func (m *Manager) withdrawVote(ctx context.Context, members []raftnode.Member) error {
	id := m.standby()
	hasVote := slices.ContainsFunc(members, func(other raftnode.Member) bool { return other.ID == id && other.Voter })
	if !hasVote || len(members) != 2 {
		return nil
	}
	return m.raft.DemoteVoter(ctx, id)
}

// admitStandby updates the standby manager's address and state. last is the highest index that it has stored.
func (m *Manager) admitStandby(ctx context.Context, member raftnode.Member, addr string, last uint64) error {
	if member.Addr != addr {
		return m.raft.AddNonvoter(ctx, member.ID, addr)
	}
	if last <= m.raft.LastIndex() {
		return nil
	}
	// The only voter is elected even with an older disk. The standby would then skip the indexes that it has applied.
	m.cfg.Logger.Warn("this manager's state is older than the standby manager's, and replaces it: the standby's "+
		"automatic snapshots may contain the later changes", "standby", m.hostname(member.ID))
	m.rejected.note(time.Now(), api.Condition{Code: problem.OlderState, Object: member.ID,
		Message: "the standby manager " + m.hostname(member.ID) + " had later changes"})
	return m.raft.SkipPast(ctx, last)
}

// awaitNotReplaced blocks until ctx ends if an operator has forced a new cluster on the standby manager. The only voter
// needs no other manager for its election, and would start its tasks before watchGroups has noticed the new cluster.
func (m *Manager) awaitNotReplaced(ctx context.Context) error {
	members := m.raft.Members()
	if len(raftnode.Voters(members)) > 1 {
		return nil
	}
	for _, member := range members {
		for member.ID != m.cfg.NodeID && m.compareGroup(ctx, member.Addr) {
			if err := wait.Sleep(ctx, groupPeriod); err != nil {
				return err
			}
		}
	}
	return nil
}
