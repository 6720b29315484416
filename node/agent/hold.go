package agent

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/overlay/endpoint"
)

const (
	// holdTimeout limits how long a replacement task holds connections, from the time when it is prepared.
	holdTimeout = time.Minute
	// heldPollMax replaces acceptPollMax while clients wait for a task.
	heldPollMax = 10 * time.Millisecond
)

// canHold reports whether load balancers send connections to the task, and this node can hold them.
func (w *taskRunner) canHold(t *api.Task) bool {
	return w.a.cfg.Activator != nil && !t.Standalone() && !t.OnHost() && t.JobIteration == nil &&
		len(t.NetworksAttachments) > 0 && !w.a.usesDNSRR(t)
}

// holdForHandover makes new connections wait at a prepared task that replaces the only backend of its service. The
// managers stop that backend after the task reports that it is prepared. The replacement of a crashed task holds no
// connections, because its service is down.
func (w *taskRunner) holdForHandover(ctx context.Context, t *api.Task) {
	planned := t.DesiredState == swarm.TaskStateReady && t.StartAfter.IsZero()
	if !planned || !w.canHold(t) || w.a.cfg.Activator.Backends(t.ServiceID) != 1 {
		return
	}
	// The rule outlasts the endpoint's state, so that no load balancer sends clients to a task that is not ready.
	until := time.Now().Add(holdTimeout + w.a.cfg.scaleTimeout(appliedTimeout))
	if err := w.a.cfg.Activator.Hold(ctx, w.id, until); err != nil {
		w.a.cfg.Activator.Forget(w.id)
		w.a.cfg.Logger.Warn("failed to hold connections for a replacement task, continuing anyway",
			"task", w.id, "error", err)
		return
	}
	w.holds.Store(true)
	w.publish(t, endpoint.Holding)
	time.AfterFunc(holdTimeout, func() { w.expireHold(t) })
	if missing := w.awaitApplied(ctx); len(missing) > 0 && ctx.Err() == nil {
		w.a.cfg.Logger.Warn("failed to confirm that all nodes can route to a replacement task, continuing anyway",
			"task", w.id, "silent", missing)
	}
}

// expireHold removes a task that still holds connections from the load balancers.
func (w *taskRunner) expireHold(t *api.Task) {
	v := w.endpoint(t)
	w.publishing.Lock()
	defer w.publishing.Unlock()
	if w.published == endpoint.Holding && !w.withdrawn && w.a.ctx.Err() == nil {
		v.State, w.published = endpoint.Starting, endpoint.Starting
		w.endpoints().Publish(w.id, v)
		w.a.cfg.Activator.Forget(w.id)
	}
}

// isNamesake reports whether the task's hostname is a name of its service. Such a task receives connections before it
// is healthy, because the members of a clustered application become healthy only after they have found each other.
func (w *taskRunner) isNamesake(t *api.Task) bool {
	names, hostname := []string{t.ServiceName}, w.endpoint(t).Hostname
	for _, n := range t.Spec.Networks {
		names = append(names, n.Aliases...)
	}
	return slices.ContainsFunc(names, func(name string) bool { return strings.EqualFold(name, hostname) })
}

// forgetHeld frees the recorded packets of a task that will not become ready.
func (w *taskRunner) forgetHeld() {
	if w.a.cfg.Activator != nil {
		w.a.cfg.Activator.Forget(w.id)
	}
}
