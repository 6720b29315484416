package cluster

import (
	"context"
	"errors"
	"time"

	"shoal/control/api"
	"shoal/control/ca"
	"shoal/control/dispatch"
	"shoal/control/dockerapi"
	"shoal/control/manager"
	"shoal/control/raftnode"
	"shoal/control/rpc"
)

const (
	// leaveTimeout bounds each message to the cluster when the node leaves, since the cluster may not answer.
	leaveTimeout = 5 * time.Second
	// voteTimeout bounds how long a leaving manager waits for its removal from the Raft group. It is longer than the
	// restart of another manager takes.
	voteTimeout = 20 * time.Second
)

// Leave implements dockerapi.Lifecycle. It informs the other nodes if possible, removes the node's tasks and network,
// and deletes the cluster's files. A node that takes no part in its cluster has both from an earlier run. Its own
// containers and networks go on. Leave changes nothing if it returns manager.ErrLastManager.
func (n *Node) Leave(ctx context.Context, force bool) error {
	n.resuming.Lock()
	managers := n.voters()
	m, err := n.beginLeave(force, managers)
	n.resuming.Unlock()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
	defer cancel()
	if m != nil {
		m.setLeaving(true)
		wasAlone := len(managers) == 1 && managers[0].ID == m.joinState().NodeID
		if err := m.goodbye(ctx, wasAlone); err != nil {
			n.cancelLeave(m)
			return err
		}
		n.Stop()
	}
	err = errors.Join(n.daemon.RemoveClusterResources(ctx), n.forget())
	n.end(nil)
	err = errors.Join(err, n.daemon.SyncNetwork(ctx)) // the first standalone sync removes the cluster's network
	// The tunnel is last, because its routes keep that network's packets off the default route.
	n.mu.Lock()
	idle := !n.busy && n.member == nil
	n.busy = n.busy || idle
	n.mu.Unlock()
	if idle {
		err = errors.Join(err, n.forgetTunnel(ctx, m))
		n.end(nil)
	}
	return err
}

// setLeaving waits for the end of a role change.
func (m *member) setLeaving(leaving bool) {
	m.changing.Lock()
	defer m.changing.Unlock()
	m.leaving = leaving
}

// cancelLeave returns the member to normal operation after goodbye has failed.
func (n *Node) cancelLeave(m *member) {
	m.setLeaving(false)
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.member == m { // the daemon may be stopping
		m.runSession(m.ctx)
	}
	n.busy = false
}

// beginLeave marks the node as busy, so that it cannot join another cluster whose files Leave would then delete. The
// returned member is nil for a node that takes no part in its cluster.
func (n *Node) beginLeave(force bool, managers []raftnode.Member) (*member, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	m := n.member
	switch {
	case n.busy:
		return nil, ErrBusy
	case m == nil && n.excluded != nil:
		if !force && !IsExpelled(n.excluded) {
			return nil, api.Errorf(api.Unavailable, "%s. Use `--force` to leave the swarm anyway", n.excluded)
		}
		n.excluded = nil
	case m == nil:
		return nil, api.Errorf(api.Unavailable, "This node is not part of a swarm")
	case m.manager() != nil && !force:
		return nil, leaveWarning(managers)
	}
	n.busy = true
	return m, nil
}

// voters returns the managers that count for majorities, nil on a worker. It may wait for managers that do not answer.
// A standby manager includes itself, because it must not mistake the only voter for itself.
func (n *Node) voters() []raftnode.Member {
	mgr := n.Manager()
	if mgr == nil {
		return nil
	}
	voters := raftnode.Voters(mgr.Members())
	if len(voters) == 1 && voters[0].ID != mgr.NodeID() {
		voters = append(voters, raftnode.Member{ID: mgr.NodeID(), Reachable: true})
	}
	return voters
}

// ErrBusy is the error for a request that arrives while the node's membership is changing.
var ErrBusy = api.Errorf(api.Unavailable, "this node is joining or leaving a swarm: try again shortly")

// leaveWarning returns the error for a manager that leaves without force. members are all managers.
func leaveWarning(members []raftnode.Member) error {
	return dockerapi.LeaveWarning(raftnode.CountReachable(members), len(members))
}

// goodbye tells the other nodes that this one leaves. Those that do not get the message detect it by themselves.
// Its only error is manager.ErrLastManager. wasAlone is as in LeaveRaft.
func (m *member) goodbye(ctx context.Context, wasAlone bool) error {
	log := m.node.cfg.Logger
	m.endSession() // a later report would mark the node as up again
	if mgr := m.manager(); mgr != nil {
		if err := leaveRaft(ctx, mgr, wasAlone); errors.Is(err, manager.ErrLastManager) {
			return err
		} else if err != nil {
			log.Warn("failed to remove this manager from the Raft group, leaving anyway", "error", err)
		}
	}
	if m.memberAgent != nil {
		ctx, cancel := context.WithTimeout(ctx, leaveTimeout)
		defer cancel()
		if err := m.memberAgent.Network().Gossip().Leave(ctx); err != nil {
			log.Warn("failed to notify all nodes that this node is leaving", "error", err)
		}
	}
	return nil
}

func leaveRaft(ctx context.Context, mgr *manager.Manager, wasAlone bool) error {
	ctx, cancel := context.WithTimeout(ctx, voteTimeout)
	defer cancel()
	return mgr.LeaveRaft(ctx, wasAlone)
}

// haltedTimeout bounds how long a halted node looks for the leader.
const haltedTimeout = 3 * time.Second

// ReportHalted tells the leader that the containers of this node have stopped. It is for a Node that was not started.
func (n *Node) ReportHalted(ctx context.Context) error {
	state, err := n.loadJoinState()
	if err != nil || state == nil {
		return err
	}
	others := state.otherManagers()
	if len(others) == 0 || IsExpelled(n.checkExpelled(state.NodeID)) { // a clone would report its original as halted
		return nil
	}
	if err := n.openAutolock(); err != nil { // a locked manager cannot prove who it is
		return err
	}
	creds, err := ca.LoadIdentity(n.path("certificates"), n.autolock)
	if err != nil {
		return err
	}
	client := rpc.NewClient(ca.NewSource(creds), state.Sockets(n.cfg.Underlay).Dial)
	defer client.Close()
	ctx, cancel := context.WithTimeout(ctx, haltedTimeout)
	defer cancel()
	session := &dispatch.Client{RPC: client, NodeID: state.NodeID, Managers: func() []string { return others }}
	return session.ReportHalted(ctx)
}
