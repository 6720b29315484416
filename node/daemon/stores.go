package daemon

import (
	"context"
	"time"

	"shoal/control/store"
)

// store returns this manager's copy of the cluster's state, nil on a worker and outside a cluster.
func (d *Daemon) store() *store.Store {
	if mgr := d.cluster.Manager(); mgr != nil {
		return mgr.Store()
	}
	return nil
}

// shownStore returns the state that the API shows. Without a leader it is the last known state, which may be all that
// is left if the other managers are lost.
func (d *Daemon) shownStore() *store.Store {
	mgr := d.cluster.Manager()
	if mgr == nil {
		return nil
	}
	shown, _ := mgr.DisplayStore()
	return shown
}

// knownStore returns this manager's copy of the cluster's state while a leader keeps it up to date, otherwise nil.
func (d *Daemon) knownStore() *store.Store {
	if mgr := d.cluster.Manager(); mgr != nil {
		if state, stale := mgr.DisplayStore(); !stale {
			return state
		}
	}
	return nil
}

// currentTimeout bounds how long currentStore waits for the leader. Nodes wait two seconds for a manager's answer.
const currentTimeout = time.Second

// currentStore returns this manager's state, nil on a worker and if the state may lack services: after the manager's
// start, and while it has no leader.
func (d *Daemon) currentStore() *store.Store {
	mgr := d.cluster.Manager()
	if mgr == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(d.base, currentTimeout)
	defer cancel()
	if mgr.AwaitCaughtUp(ctx) != nil {
		return nil
	}
	mgr.AwaitLatest(ctx)
	if state, stale := mgr.DisplayStore(); !stale {
		return state
	}
	return nil
}
