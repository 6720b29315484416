package cluster

import (
	"context"
	"errors"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/backup"
	"shoal/control/ca"
	"shoal/control/manager"
	"shoal/control/rpc"
	"shoal/control/store"
)

// initFrom makes this node the only manager of the saved cluster.
func (n *Node) initFrom(ctx context.Context, saved *store.View, o RestoreOptions) (none backup.MergeResult, _ error) {
	if err := n.begin(); err != nil {
		return none, err
	}
	var m *member
	defer func() { n.end(m) }()
	state, creds, err := n.prepareRestore(ctx, saved, o.AddrOptions)
	if err != nil {
		return none, err
	}
	result := backup.Whole(saved, state.DataPathAddr)
	if o.DryRun {
		return result, nil
	}
	if err = n.autolock.SetKey(saved.Cluster().UnlockKey); err == nil {
		m, err = n.startFirst(ctx, state, creds, func(mgr *manager.Manager) error {
			return mgr.BootstrapFrom(ctx, saved, func(v *store.View) ([]api.Op, error) {
				return backup.TakeOver(v, state.NodeID, n.firstReport(state, creds))
			})
		})
	}
	if err != nil {
		return none, errors.Join(err, n.forget())
	}
	return result, nil
}

// prepareRestore returns the membership of the restored cluster's manager. It changes nothing.
func (n *Node) prepareRestore(ctx context.Context, saved *store.View, addrs AddrOptions) (
	*State, *ca.Credentials, error,
) {
	state, err := chooseAddrs(addrs)
	if err != nil {
		return nil, nil, err
	}
	state.NodeID, state.Role, state.Managers = api.NewID(), swarm.NodeRoleManager, []string{state.AdvertiseAddr}
	c := saved.Cluster()
	if len(c.CAKey) == 0 {
		return nil, nil, api.Errorf(
			api.Invalid,
			"the snapshot's swarm uses an external CA, so this node cannot issue its own certificate: create a new "+
				"swarm with `docker swarm init`, then restore the snapshot",
		)
	}
	root, err := ca.ParseRoot(c.CACert, c.CAKey)
	if err != nil {
		return nil, nil, err
	}
	creds, err := managerCredentials(root, state.NodeID, c.ID, c.Spec.CAConfig.NodeCertExpiry)
	if err == nil {
		creds, err = creds.WithRoots(c.TrustedCAs())
	}
	if err != nil {
		return nil, nil, err
	}
	return state, creds, n.checkClusterIsLost(ctx, saved, state, creds)
}

// checkClusterIsLost rejects a restore at the address of a manager whose cluster still has a leader. That leader would
// find the restored cluster there, and give up its newer state.
func (n *Node) checkClusterIsLost(ctx context.Context, saved *store.View, state *State, creds *ca.Credentials) error {
	var others []string
	var replaced *api.Node
	for _, node := range saved.Nodes() {
		switch {
		case node.Status.Addr == state.advertisedHost():
			replaced = node // it may have been promoted since
		case node.RaftAddr != "":
			others = append(others, node.RaftAddr)
		}
	}
	if replaced == nil {
		return nil
	}
	client := rpc.NewClient(ca.NewSource(creds), n.cfg.Underlay.Dial)
	defer client.Close()
	if _, hasLeader := manager.CheckMembership(ctx, client, others, api.Machine{}); hasLeader {
		return api.Errorf(api.Invalid, "the snapshot's swarm still has a leader, and this machine has the address of "+
			"its node %s: join the swarm instead, or restore on a machine with another address",
			replaced.Description.Hostname)
	}
	return nil
}
