package daemon

import (
	"context"

	"shoal/control/dockerapi"
	"shoal/control/notify"
	"shoal/control/overview"
)

// notifier returns the loop that sends notifications while this node is a manager.
func (d *Daemon) notifier(cluster *dockerapi.API) func(context.Context) {
	cfg := notify.Config{
		Manager: func() notify.Manager {
			mgr := d.cluster.Manager()
			if mgr == nil {
				return notify.Manager{}
			}
			shown, stale := mgr.DisplayStore()
			return notify.Manager{NodeID: mgr.NodeID(), Store: shown, Leads: !stale && mgr.RequireReadyLeader() == nil}
		},
		Problems: func() []overview.Problem { return cluster.Overview().Problems },
		Propose:  d.cluster.Propose, Logger: d.cfg.Logger,
	}
	return func(ctx context.Context) { notify.Run(ctx, cfg) }
}
