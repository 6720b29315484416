package daemon

import (
	"context"

	"shoal/control/notify"
	"shoal/control/overview"
)

// notify sends notifications whenever this node is a manager, until ctx ends.
func (d *Daemon) notify(ctx context.Context) {
	notify.Run(ctx, notify.Config{
		Manager: func() notify.Manager {
			mgr := d.cluster.Manager()
			if mgr == nil {
				return notify.Manager{}
			}
			shown, stale := mgr.DisplayStore()
			return notify.Manager{NodeID: mgr.NodeID(), Store: shown, Leads: !stale && mgr.RequireReadyLeader() == nil}
		},
		Problems: func() []overview.Problem { return d.overview().Problems },
		Propose:  d.cluster.Propose, Logger: d.cfg.Logger,
	})
}
