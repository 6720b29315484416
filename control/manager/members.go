package manager

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/raftnode"
	"shoal/control/store"
)

// memberRetry is how long the leader waits before it retries a failed change of Raft's members.
const memberRetry = 500 * time.Millisecond

// syncMembers removes nodes from Raft's members that are no longer to be managers, and copies Raft's view of each
// manager to the node's ManagerStatus. It runs again after each change of nodes or members.
func (m *Manager) syncMembers(ctx context.Context) error {
	for {
		nodes, members := m.store.Changed(api.KindNode, api.KindCluster), m.raft.Changed()
		var retry <-chan time.Time
		if err := m.changeMembers(ctx); err != nil && ctx.Err() == nil {
			m.cfg.Logger.Warn("failed to update the Raft membership", "error", err)
			retry = time.After(memberRetry)
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-nodes:
		case <-members:
		case <-retry:
		}
	}
}

// changeMembers updates every ManagerStatus and makes the next change of Raft's members. That change triggers
// syncMembers again, on whichever manager leads then.
func (m *Manager) changeMembers(ctx context.Context) error {
	m.changing.Lock()
	defer m.changing.Unlock()
	view := m.store.View()
	if view.Cluster() == nil {
		return nil // there is no cluster yet, so no manager can have been demoted
	}
	members := m.raft.Members()
	listed := members
	if !allowsStandby(view) {
		listed = raftnode.Voters(members)
	}
	if ops := managerStatus(view.Nodes(), listed); len(ops) > 0 {
		if err := m.proposeHere(ctx, ops); err != nil {
			return fmt.Errorf("record the managers' status: %w", err)
		}
	}
	switch next := nextChange(managersOf(view.Nodes()), members, m.cfg.NodeID); {
	case next.remove != "":
		return m.raft.RemoveServer(ctx, next.remove)
	case next.transferTo != "":
		return m.raft.TransferLeadership(ctx, next.transferTo)
	}
	return m.withdrawVote(ctx, members)
}

// managerStatus returns the operations that update each node's ManagerStatus to the members.
func managerStatus(nodes []*api.Node, members []raftnode.Member) (ops []api.Op) {
	known := map[string]raftnode.Member{}
	for _, member := range members {
		known[member.ID] = member
	}
	for _, n := range nodes {
		var want *swarm.ManagerStatus
		if member, ok := known[n.ID]; ok {
			want = &swarm.ManagerStatus{
				Leader: member.Leader, Addr: member.Addr, Reachability: swarm.ReachabilityUnreachable}
			if member.Reachable {
				want.Reachability = swarm.ReachabilityReachable
			}
		}
		if same(n.ManagerStatus, want) {
			continue
		}
		n := n.Copy()
		n.ManagerStatus = want
		ops = append(ops, api.NodeStatus(api.PartManager, n))
	}
	return ops
}

func same(a, b *swarm.ManagerStatus) bool {
	if a == nil || b == nil {
		return a == b
	}
	return *a == *b
}

// RaftStats returns statistics about this manager's Raft member.
func (m *Manager) RaftStats() raftnode.Stats { return m.raft.Stats() }

// WriteError returns an error while this manager fails to append to its Raft log.
func (m *Manager) WriteError() error { return m.raft.WriteError() }

// change is the next change of Raft's members. The zero value changes nothing.
type change struct {
	// remove is the id of the member to remove.
	remove string
	// transferTo is the id of the manager that is to take over the leadership. It is set when the leader itself must be
	// removed: the next leader does that.
	transferTo string
}

// nextChange returns the next step from the current members to the wanted managers. It only removes members: a new
// manager asks to be added itself. It keeps a member whose removal would leave no majority that answers, until other
// voters are back or are removed too. Voters that do not answer are removed first.
func nextChange(wanted map[string]bool, members []raftnode.Member, self string) change {
	var surplus []raftnode.Member
	for _, m := range members {
		if !wanted[m.ID] {
			surplus = append(surplus, m)
		}
	}
	slices.SortStableFunc(surplus, func(a, b raftnode.Member) int {
		return cmp.Compare(removalOrder(a, self), removalOrder(b, self))
	})
	for _, m := range surplus {
		switch {
		case m.Voter && !majorityWithout(members, m.ID):
		case m.ID != self:
			return change{remove: m.ID}
		default:
			return change{transferTo: successor(wanted, members)}
		}
	}
	return change{}
}

// removalOrder returns a lower number for members whose removal disturbs the group less.
func removalOrder(m raftnode.Member, self string) int {
	switch {
	case !m.Voter:
		return 0
	case !m.Reachable:
		return 1
	case m.ID != self:
		return 2
	}
	return 3
}

// majorityWithout reports whether a majority of the voters answers when the one with the id is not counted.
func majorityWithout(members []raftnode.Member, id string) bool {
	rest := slices.DeleteFunc(raftnode.Voters(members), func(m raftnode.Member) bool { return m.ID == id })
	return raftnode.CountReachable(rest) >= raftnode.Quorum(len(rest))
}

// successor returns the id of a manager that can take over the leadership, "" when none can.
func successor(wanted map[string]bool, members []raftnode.Member) string {
	for _, m := range raftnode.Voters(members) {
		if wanted[m.ID] && m.Reachable {
			return m.ID
		}
	}
	return ""
}

// managersOf returns the ids of the nodes whose role is manager.
func managersOf(nodes []*api.Node) map[string]bool {
	out := map[string]bool{}
	for _, n := range nodes {
		if n.Spec.Role == swarm.NodeRoleManager {
			out[n.ID] = true
		}
	}
	return out
}

// AdmitVoter brings a manager that asks for it one step closer to being a Raft voter. The leader first adds it as a
// non-voter, so that it receives the log while majorities do not depend on it yet. The manager repeats its request
// and becomes a voter once it has caught up. last is the last index of its log, nil from managers of a version that
// does not send it.
func (m *Manager) AdmitVoter(ctx context.Context, id, addr string, last *uint64) error {
	if err := m.checkVoterAddress(ctx, id, hostOf(addr)); err != nil {
		return err
	}
	m.changing.Lock()
	defer m.changing.Unlock()
	node := m.store.View().Node(id)
	if node == nil || !managersOf([]*api.Node{node})[id] {
		return api.Errorf(api.Forbidden, "node %s does not have the manager role", id)
	}
	if ctx.Err() != nil {
		return ctx.Err() // the manager may have withdrawn its request
	}
	member, known := m.member(id)
	if member.Voter && last != nil && *last == 0 {
		// The manager has lost its log and no longer knows how it has voted, so it must start as a new member.
		if err := m.raft.RemoveServer(ctx, id); err != nil {
			return err
		}
		member, known = raftnode.Member{}, false
	}
	if member.Voter && member.Addr == addr {
		return nil
	}
	if last != nil && !known {
		return m.raft.AddNonvoter(ctx, id, addr)
	}
	if last != nil && !member.Voter && id == m.standby() {
		return m.admitStandby(ctx, member, addr, *last)
	}
	if last != nil && !member.Voter && !m.raft.CaughtUp(*last) { // a voter that has moved cannot catch up before
		return nil
	}
	// syncMembers notices the new voter and records it in the node's ManagerStatus.
	return m.raft.AddVoter(ctx, id, addr)
}

func (m *Manager) member(id string) (raftnode.Member, bool) {
	members := m.raft.Members()
	i := slices.IndexFunc(members, func(member raftnode.Member) bool { return member.ID == id })
	if i < 0 {
		return raftnode.Member{}, false
	}
	return members[i], true
}

// AwaitRemoval waits until the removal of the node from Raft's members is committed, or until ctx ends.
func (m *Manager) AwaitRemoval(ctx context.Context, id string) error {
	for {
		changed := m.raft.Changed()
		if err := m.requireLeader(); err != nil {
			return err // the new leader removes it, for example if this manager is the one to remove
		}
		if gone, err := m.isRemoved(ctx, id); gone || err != nil {
			return err
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return api.Errorf(api.Unavailable, "node %s is still a Raft member", m.hostname(id))
		}
	}
}

// isRemoved reports whether the node is not a Raft member. The leader's member list may include changes that are not
// committed yet, so it waits for a barrier before it confirms the removal.
func (m *Manager) isRemoved(ctx context.Context, id string) (bool, error) {
	m.changing.Lock()
	defer m.changing.Unlock()
	if _, known := m.member(id); known {
		return false, nil
	}
	return true, m.raft.Barrier(ctx)
}

// leaving is a manager's request to be removed from Raft's members. Down means that the node leaves the cluster as
// well.
type leaving struct {
	Down bool `json:",omitempty"`
}

// letLeave removes the calling manager from Raft's members.
func (m *Manager) letLeave(ctx context.Context, nodeID string, in leaving) error {
	if err := m.requireLeader(); err != nil {
		return err
	}
	if in.Down {
		if err := m.markLeft(ctx, nodeID); err != nil {
			return err
		}
	}
	return m.forceRemove(ctx, nodeID)
}

// markLeft declares a node down that leaves the cluster, before it is removed from Raft's members: nobody may count on
// it any more. It also writes the cluster object, as a demotion does. So of a demotion that counts on this node and of
// this change, the later one fails; the leaving node then asks again.
func (m *Manager) markLeft(ctx context.Context, id string) error {
	view, err := m.checkManagerRemains(ctx, id)
	if err != nil {
		return err
	}
	n, cluster := view.Node(id), view.Cluster()
	if n == nil || cluster == nil || n.Status.Message == api.MessageLeft {
		return nil
	}
	n = n.Copy()
	n.Status.State, n.Status.Message, n.DownSince = swarm.NodeStateDown, api.MessageLeft, time.Now()
	return m.proposeHere(ctx, []api.Op{api.NodeStatus(api.PartState, n), api.Update(cluster.Copy())})
}

// forceRemove removes a manager that leaves in any case. If the remaining voters would have no majority that answers,
// it first removes voters that do not answer. They ask to be added again when they are back.
func (m *Manager) forceRemove(ctx context.Context, id string) error {
	m.changing.Lock()
	defer m.changing.Unlock()
	if _, known := m.member(id); !known {
		return nil // the caller is no member: a worker must not cause the removal of others
	}
	for {
		err := m.raft.RemoveServer(ctx, id)
		if api.KindOf(err) != api.Invalid {
			return err
		}
		voters := raftnode.Voters(m.raft.Members())
		i := slices.IndexFunc(voters, func(v raftnode.Member) bool { return v.ID != id && !v.Reachable })
		if i < 0 || m.raft.RemoveServer(ctx, voters[i].ID) != nil {
			return err
		}
		m.cfg.Logger.Warn("removed an unreachable manager from Raft so that another manager can leave", "node",
			m.hostname(voters[i].ID), "leaves", m.hostname(id))
	}
}

// ErrLastManager rejects a leave because the other managers were dismissed while it was in progress.
var ErrLastManager = api.Errorf(api.Conflict, "this node has become the last manager, because the other managers "+
	"were demoted or have left: promote another node first. To erase the swarm's state, run the command again")

// checkManagerRemains returns ErrLastManager unless another voter than id is neither demoted nor leaving. It runs on
// the leader, and returns the state that it has checked.
func (m *Manager) checkManagerRemains(ctx context.Context, id string) (*store.View, error) {
	if err := m.raft.Barrier(ctx); err != nil { // a new leader may not have applied the last demotion
		return nil, err
	}
	view := m.store.View()
	for _, voter := range raftnode.Voters(m.raft.Members()) {
		if voter.ID != id && staysManager(view.Node(voter.ID)) {
			return view, nil
		}
	}
	return nil, ErrLastManager
}

// staysManager reports whether a node, which may be nil, has the manager role and is not leaving.
func staysManager(n *api.Node) bool {
	return n != nil && n.Spec.Role == swarm.NodeRoleManager && n.Status.Message != api.MessageLeft
}
