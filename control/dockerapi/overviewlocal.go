package dockerapi

import (
	"context"
	"net/http"
	"reflect"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/problem"
	"shoal/control/dockerapi/wire"
	"shoal/control/overview"
	"shoal/internal/wait"
)

// localCheck is the interval at which a stream of a single host's overview looks for changes.
const localCheck = 500 * time.Millisecond

// isLocal reports whether the host is a worker or is not in a swarm. A locked or starting manager is neither.
func isLocal(info swarm.Info) bool {
	state := info.LocalNodeState
	return state == swarm.LocalNodeStateInactive || state == swarm.LocalNodeStateActive && !info.ControlAvailable
}

// localOverview returns the problems that this host can detect without the cluster's state.
func (a *API) localOverview(info swarm.Info) overview.Overview {
	self := a.cfg.Self()
	host := overview.Host{Hostname: self.Description.Hostname}
	host.Worker = info.LocalNodeState == swarm.LocalNodeStateActive
	if !host.Worker {
		// All other conditions are about tasks and other nodes.
		own := slices.DeleteFunc(slices.Clone(self.Capabilities.Conditions), func(c api.Condition) bool {
			return c.Code != problem.DiskNearlyFull && c.Code != problem.MetricsUnavailable &&
				c.Code != problem.DataDiskNearlyFull && c.Code != problem.DiskUnresponsive
		})
		self.Capabilities = api.Capabilities{Conditions: own}
	} else if info.Error != "" { // all other conditions may follow from it
		self.Capabilities = api.Capabilities{Conditions: problem.Conditions(problem.WorkerExcluded, info.Error)}
	}
	problems := overview.OfNode(time.Now(), self, nil).Problems
	overview.Sort(problems)
	return overview.Overview{Full: true, Host: &host, Problems: problems}
}

// serveLocalOverview responds with the overview of this host. A stream ends when the host becomes a manager.
func (a *API) serveLocalOverview(w http.ResponseWriter, r *http.Request, info swarm.Info, follow bool) error {
	if !follow {
		return wire.WriteJSON(w, http.StatusOK, a.localOverview(info))
	}
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	lines := make(chan overview.Overview)
	go a.watchLocal(ctx, lines)
	return streamOverview(w, r, lines, func(o overview.Overview) (overview.Overview, bool) { return o, true })
}

// watchLocal sends the overview of this host whenever it changes, and closes lines at the end.
func (a *API) watchLocal(ctx context.Context, lines chan<- overview.Overview) {
	defer close(lines)
	var sent overview.Overview
	for {
		info := a.cfg.Lifecycle.Info()
		switch {
		case info.LocalNodeState == swarm.LocalNodeStatePending: // the host is joining a swarm
		case !isLocal(info):
			return
		default:
			if next := a.localOverview(info); !reflect.DeepEqual(next, sent) {
				select {
				case lines <- next:
					sent = next
				case <-ctx.Done():
				}
			}
		}
		if wait.Sleep(ctx, localCheck) != nil {
			return
		}
	}
}
