package cluster

import (
	"context"
	"time"

	"shoal/control/manager"
)

// catchUpTimeout bounds how long a request about the cluster waits for a manager that has just started.
const catchUpTimeout = 5 * time.Second

// AwaitManager waits until this node's manager, if it has one, can serve a request. reads is true if the request
// changes nothing. If the node was demoted and promoted meanwhile, the new manager must catch up too.
func (n *Node) AwaitManager(ctx context.Context, reads bool) error {
	for {
		m, mgr := n.current(), n.Manager()
		if m == nil || mgr == nil {
			return nil
		}
		if err := awaitState(ctx, mgr, reads); err != nil {
			return err
		}
		if n.Manager() == mgr {
			m.relockBeforeRequest(mgr)
			return nil
		}
	}
}

// awaitState waits until the manager can answer the request. Without a leader, reads are answered from the last known
// state, which `docker info` marks with api.TextNoLeader.
func awaitState(ctx context.Context, m *manager.Manager, reads bool) error {
	if _, stale := m.DisplayStore(); stale && reads {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, catchUpTimeout)
	defer cancel()
	err := m.AwaitCaughtUp(ctx)
	if _, stale := m.DisplayStore(); stale && reads {
		return nil
	}
	if err == nil && !reads {
		m.AwaitLatest(ctx) // include what another manager has just acknowledged
	}
	return err
}
