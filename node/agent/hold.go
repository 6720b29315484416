package agent

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/internal/wait"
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
	if w.local.HoldsUntil.IsZero() && planned && w.canHold(t) && w.a.cfg.Activator.Backends(t.ServiceID) == 1 {
		w.mu.Lock()
		w.local.HoldsUntil = time.Now().Add(holdTimeout)
		w.mu.Unlock()
		w.persist() // before the rule exists, so that the next daemon removes the rule
	}
	if !w.hold(ctx, t) {
		return
	}
	if missing := w.awaitApplied(ctx); len(missing) > 0 && ctx.Err() == nil {
		w.a.cfg.Logger.Warn("failed to confirm that all nodes can route to a replacement task, continuing anyway",
			"task", w.id, "silent", missing)
	}
}

// hold starts to hold connections, or continues after a restart of the daemon. It reports whether connections wait.
func (w *taskRunner) hold(ctx context.Context, t *api.Task) bool {
	if !w.canHold(t) || !time.Now().Before(w.local.HoldsUntil) {
		return false
	}
	if err := w.a.cfg.Activator.Hold(ctx, w.id, w.ruleDeadline()); err != nil {
		w.a.cfg.Activator.Forget(w.id)
		w.a.cfg.Logger.Warn("failed to hold connections for a replacement task, continuing anyway",
			"task", w.id, "error", err)
		return false
	}
	w.holds.Store(true)
	w.publish(t, endpoint.Holding)
	time.AfterFunc(time.Until(w.local.HoldsUntil), func() { w.expireHold(t) })
	return true
}

// ruleDeadline returns when the kernel stops holding connections. The rule outlasts the endpoint's state, so that no
// load balancer sends clients to a task that is not ready.
func (w *taskRunner) ruleDeadline() time.Time {
	return w.local.HoldsUntil.Add(w.a.cfg.scaleTimeout(appliedTimeout))
}

// endHold resumes the connections of a task that has become ready. A task without a health check or a known port is
// ready before it listens. Its connections wait until it listens on any port, for at most its ready timeout. The task
// itself does not wait, because it may never listen.
func (w *taskRunner) endHold(ctx context.Context, helpers *sync.WaitGroup, t *api.Task) {
	if ports, _ := w.listenPorts(t); len(ports) > 0 || w.local.Check != nil || w.a.cfg.Activator == nil {
		w.letClientsIn(ctx)
		return
	}
	helpers.Go(func() {
		settings, _ := labels.Parse(t.ServiceLabels) // the managers reject invalid labels
		limited, cancel := context.WithTimeout(ctx, min(settings.ReadyTimeout, holdTimeout))
		defer cancel()
		for range (wait.Backoff{Min: acceptPollMin, Max: heldPollMax}).Attempts(limited) {
			if w.a.cfg.Activator.Listens(w.id) {
				break
			}
		}
		if ctx.Err() == nil {
			w.letClientsIn(ctx)
		}
	})
}

// expireHold removes a task that still holds connections from the load balancers.
func (w *taskRunner) expireHold(t *api.Task) {
	if now, _ := w.current(); now != nil && w.status().State == swarm.TaskStateStarting {
		t = now // it has taken its service's addresses
	}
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
