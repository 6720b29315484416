package cluster

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/raftnode"
)

// defaultListen is the default of --listen-addr.
const defaultListen = "0.0.0.0:2377"

// forceNewCluster makes this manager the only one of its cluster and keeps all of its state (`swarm init
// --force-new-cluster`). It is for clusters that have lost a majority of managers for good. Tasks keep running on all
// nodes.
func (n *Node) forceNewCluster(ctx context.Context, req swarm.InitRequest) (string, error) {
	resumed, err := n.resumeAt(req)
	if err != nil {
		return "", err
	}
	m, state, err := n.beginRecovery(req)
	if err != nil && resumed {
		return "", fmt.Errorf("this manager has resumed at its new address without creating a new cluster: %w", err)
	}
	if err != nil {
		return "", err
	}
	old := m.joinState()
	moved := !slices.Equal(state.localAddrs(), old.localAddrs()) || state.DataPathAddr != old.DataPathAddr ||
		hostOf(state.AdvertiseAddr) != hostOf(old.AdvertiseAddr)
	err = m.recoverAlone(ctx, state)
	if err == nil && moved {
		m, err = n.restart(m, state)
	}
	n.end(m)
	if err != nil {
		n.fail(err) // after the restart the node is a manager without a majority, as before
		return "", err
	}
	n.cfg.Logger.Warn("forced a new cluster with this node as its only manager", "address", state.AdvertiseAddr)
	return state.NodeID, nil
}

// resumeAt starts a manager that failed to resume, with the addresses in the request. It does nothing on other nodes.
func (n *Node) resumeAt(req swarm.InitRequest) (resumed bool, err error) {
	n.mu.Lock()
	excluded := n.excluded
	n.mu.Unlock()
	if excluded == nil {
		return false, nil
	}
	if needsUser(excluded) {
		return false, api.Errorf(api.Unavailable, "%w", excluded)
	}
	if !n.beginResume(nil) {
		return false, ErrBusy
	}
	if err := n.saveRequestedAddrs(req); err != nil {
		n.end(nil)
		return false, err
	}
	n.resume()
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.excluded == nil, n.excluded
}

// saveRequestedAddrs replaces the stored addresses of a manager that is not running.
func (n *Node) saveRequestedAddrs(req swarm.InitRequest) error {
	old, err := n.loadJoinState()
	if err != nil {
		return err
	}
	if old == nil || old.Role != swarm.NodeRoleManager {
		return errNoManager()
	}
	state, err := recoveredAddresses(old, req)
	if err != nil {
		return err
	}
	if err := n.loadAge(state.NodeID).confirm(true); err != nil { // a recovery also overrides a running original
		return err
	}
	return n.saveJoinState(state)
}

func errNoManager() error {
	return api.Errorf(api.Unavailable,
		"this node is a worker and does not have the swarm's state: use --force-new-cluster on a manager")
}

// beginRecovery checks whether the recovery is allowed, marks the node as busy, and returns the new state to store.
func (n *Node) beginRecovery(req swarm.InitRequest) (*member, *State, error) {
	managers := n.voters()
	n.mu.Lock()
	defer n.mu.Unlock()
	m := n.member
	switch {
	case n.busy:
		return nil, nil, ErrBusy
	case m == nil:
		return nil, nil, api.Errorf(
			api.Unavailable,
			"this node has no swarm state to recover: omit --force-new-cluster to create a new swarm, or restore a "+
				"backup with `netctl snapshot restore FILE`",
		)
	case m.manager() == nil:
		return nil, nil, errNoManager()
	}
	if err := majorityLost(managers); err != nil {
		return nil, nil, err
	}
	old := m.joinState()
	state, err := recoveredAddresses(&old, req)
	if err != nil {
		return nil, nil, err
	}
	state.Managers = []string{state.AdvertiseAddr}
	n.busy = true
	return m, state, nil
}

// majorityLost returns an error if a majority of managers is reachable. The only manager of a cluster may always
// recover, which is how it changes its address.
func majorityLost(members []raftnode.Member) error {
	answer := raftnode.CountReachable(members)
	if len(members) > 1 && answer >= raftnode.Quorum(len(members)) {
		return api.Errorf(
			api.Invalid,
			"%d of %d managers are reachable, so the swarm has quorum and --force-new-cluster would split it. Remove "+
				"lost managers with `docker node demote` and `docker node rm --force`",
			answer,
			len(members),
		)
	}
	return nil
}

// recoveredAddresses returns the node's previous addresses, replaced by those in the request.
func recoveredAddresses(old *State, req swarm.InitRequest) (*State, error) {
	previous := cmp.Or(old.Options,
		AddrOptions{Listen: old.ListenAddr, Advertise: old.AdvertiseAddr, DataPath: old.DataPathAddr})
	options := AddrOptions{Listen: req.ListenAddr, Advertise: req.AdvertiseAddr, DataPath: req.DataPathAddr}
	if req.AdvertiseAddr == "" {
		options.Advertise, options.DataPath = previous.Advertise, cmp.Or(req.DataPathAddr, previous.DataPath)
		options.NATInterface = previous.NATInterface
		if req.ListenAddr == defaultListen { // docker's client sends the default if the user gave none
			options.Listen = previous.Listen
		}
	}
	if options == previous {
		return currentAddrs(old) // an interface may have several addresses, and the node keeps the one that it uses
	}
	chosen, err := chooseAddrs(options)
	if err != nil {
		return nil, err
	}
	// A previous address that the host has lost must not be mistaken for the public address of a NAT gateway.
	if req.AdvertiseAddr == "" && chosen.Options.NATInterface != "" && !old.PrivateAddr.IsValid() {
		return nil, api.Errorf(api.Invalid, "this host no longer has the node's address %s: add %s",
			hostOf(chosen.AdvertiseAddr), advertiseFlag)
	}
	return old.withAddrs(chosen), nil
}

// recoverAlone restarts this node's manager as the only one. Tasks, the network and the search for a leader continue.
func (m *member) recoverAlone(ctx context.Context, state *State) error {
	m.changing.Lock()
	defer m.changing.Unlock()
	if err := m.closeManager(); err != nil {
		m.node.cfg.Logger.Warn("failed to stop the manager cleanly", "error", err)
	}
	m.mu.Lock()
	*m.state = *state
	m.mu.Unlock()
	if err := m.startManager(true); err != nil {
		return err
	}
	if err := m.manager().TakeOver(ctx); err != nil {
		return err
	}
	m.runManager(m.ctx)
	return m.node.saveJoinState(state)
}

// restart replaces the member with a new one, because its network has another address.
func (n *Node) restart(old *member, state *State) (*member, error) {
	if err := old.close(); err != nil {
		n.cfg.Logger.Warn("failed to stop the node's swarm components cleanly", "error", err)
	}
	m, err := n.newMember(state, old.source.Current())
	if err != nil {
		return nil, err
	}
	return m, m.run()
}

// Superseded implements manager.Node. It makes this manager a worker of the cluster whose only manager is at addr. That
// happens if somebody used --force-new-cluster there while this manager was still alive.
func (m *member) Superseded(addr string) {
	m.rememberManagers([]string{addr})
	m.recoveredAt.Store(&addr)
	select {
	case m.desiredRole <- swarm.NodeRoleWorker:
	default: // a role change is under way, and the manager calls this again
	}
}
