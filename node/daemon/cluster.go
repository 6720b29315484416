package daemon

import (
	"context"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/manager"
	"shoal/control/store"
	"shoal/node/containers"
)

func (d *Daemon) current() *member {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.member
}

// session returns the session with the leader, which attaches containers to networks. It is nil outside a cluster.
func (d *Daemon) session() containers.Cluster {
	if m := d.current(); m != nil {
		return m.session
	}
	return nil
}

// network returns the node's network, nil outside a cluster and before the first assignment.
func (d *Daemon) network() *clusterNetwork {
	if m := d.current(); m != nil {
		return m.network()
	}
	return nil
}

// store returns this manager's copy of the cluster's state, nil on a worker and outside a cluster.
func (d *Daemon) store() *store.Store {
	if mgr := d.manager(); mgr != nil {
		return mgr.Store()
	}
	return nil
}

// manager returns this node's manager, nil on a worker and outside a cluster.
func (d *Daemon) manager() *manager.Manager {
	if m := d.current(); m != nil {
		return m.manager()
	}
	return nil
}

// shownStore returns the state that the API shows. Without a leader it is the last known state, which may be all that
// is left if the other managers are lost.
func (d *Daemon) shownStore() *store.Store {
	mgr := d.manager()
	if mgr == nil {
		return nil
	}
	shown, _ := mgr.DisplayStore()
	return shown
}

// Propose implements dockerapi.Proposer.
func (d *Daemon) Propose(ctx context.Context, ops []api.Op) error {
	m, mgr := d.current(), d.manager()
	if m == nil || mgr == nil {
		return api.Errorf(api.Unavailable, "This node is not a swarm manager.")
	}
	return m.proposeLocked(ctx, mgr, ops)
}

// Info implements dockerapi.Lifecycle.
func (d *Daemon) Info() swarm.Info {
	d.mu.Lock()
	m, busy, held, addrErr := d.member, d.busy, d.excluded, d.addrErr
	d.mu.Unlock()
	info := swarm.Info{LocalNodeState: swarm.LocalNodeStateInactive}
	if m == nil && held != nil {
		return excludedInfo(held)
	}
	if m == nil {
		if busy {
			info.LocalNodeState = swarm.LocalNodeStatePending
		}
		return info
	}
	info.LocalNodeState = swarm.LocalNodeStateActive
	state, mgr := m.joinState(), m.manager()
	info.NodeID = state.NodeID
	if addrErr != nil {
		info.Error = addrErr.Error()
	}
	info.NodeAddr = d.report(&state, m.source.Current()).Addr
	info.ControlAvailable = mgr != nil
	for _, addr := range m.Managers() {
		info.RemoteManagers = append(info.RemoteManagers, swarm.Peer{Addr: addr})
	}
	if mgr == nil {
		return info
	}
	shown, stale := mgr.DisplayStore()
	if stale && addrErr == nil {
		info.Error = api.TextNoLeader
	}
	view := shown.View()
	if c := view.Cluster(); c != nil {
		cluster := c.Swarm.ClusterInfo
		info.Cluster = &cluster
	}
	info.RemoteManagers = mgr.Peers()
	for _, n := range view.Nodes() {
		info.Nodes++
		if n.Spec.Role == swarm.NodeRoleManager {
			info.Managers++
		}
	}
	return info
}
