package agent

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/internal/wait"
	"shoal/node/runtime"
	"shoal/overlay/endpoint"
)

// publish sends the task's endpoint to the other nodes. The first call comes before the task starts, so that every
// node can deliver answers to the task's first packets. A task that a user stops does not become ready any more.
func (w *taskRunner) publish(t *api.Task, s endpoint.State) {
	v := w.endpoint(t)
	w.publishing.Lock()
	defer w.publishing.Unlock()
	if w.withdrawn {
		return
	}
	if v.State = s; w.stopping && s == endpoint.Ready {
		v.State = endpoint.Draining
	}
	w.published = v.State
	w.endpoints().Publish(w.id, v)
}

// withdraw removes the task's endpoint for good.
func (w *taskRunner) withdraw() {
	w.publishing.Lock()
	defer w.publishing.Unlock()
	w.withdrawn = true
	w.endpoints().Withdraw(w.id)
	w.forgetHeld()
}

// Stop stops the container of a service's task for a user, with a signal or "" for its own stop signal. As when its
// service stops the task, the other nodes first stop sending new clients to it. From then on it must end, so Stop goes
// on when ctx ends.
func (a *Agent) Stop(ctx context.Context, taskID, signal string, grace time.Duration) error {
	if signal != "" {
		if _, err := runtime.ParseSignal(signal); err != nil {
			return err
		}
	}
	a.mu.Lock()
	w := a.runners[taskID]
	a.mu.Unlock()
	if w != nil {
		ctx = a.ctx
		w.drainForUser(ctx)
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return a.cfg.Runtime.Stop(ctx, api.ContainerID(taskID), signal, grace)
}

func (w *taskRunner) drainForUser(ctx context.Context) {
	w.publishing.Lock()
	w.stopping = true
	w.publishing.Unlock()
	if _, t := w.current(); t != nil {
		w.drain(ctx, t)
	}
}

// publishReady adds the task to names and balancers. The task counts as running only after every live node has applied
// this, because an update may then stop another task. The returned channel is closed at that time. It is nil if the
// task counts as running already.
func (w *taskRunner) publishReady(ctx context.Context, helpers *sync.WaitGroup, t *api.Task) (applied <-chan struct{}) {
	if t.Standby || w.holds.Load() {
		w.endHold(ctx, helpers, t)
	}
	w.a.cfg.Network.SetLive(w.id, true)
	w.publish(t, endpoint.Ready)
	w.restoreDone()
	if w.status().State == swarm.TaskStateRunning {
		return nil
	}
	done := make(chan struct{})
	helpers.Go(func() {
		missing := w.awaitApplied(ctx)
		if ctx.Err() != nil {
			return
		}
		if len(missing) > 0 {
			w.a.cfg.Logger.Warn("failed to confirm that all nodes can route to a new task, marking it as "+
				"running anyway", "task", w.id, "silent", missing)
		}
		close(done)
	})
	return done
}

func (w *taskRunner) recordRunning(t *api.Task) {
	warning := w.socketWarning(t)
	w.update(func(st *swarm.TaskStatus) {
		st.State, st.Message, st.Err, w.local.Cause = swarm.TaskStateRunning, startedMessage, warning, ""
	})
}

// startedMessage is Docker's status message of a running task.
const startedMessage = "started"

// awaitApplied waits until every live node has applied the task's newest endpoint, and returns the nodes that did not
// confirm in time. The timeout starts once this node announces its endpoints.
func (w *taskRunner) awaitApplied(ctx context.Context) (missing []string) {
	w.endpoints().AwaitAnnounced(ctx)
	return confirm(ctx, w.endpoints(), w.id, w.a.cfg.scaleTimeout(appliedTimeout))
}

// startingAttempts limits the timeouts that a starting node gets.
const startingAttempts = 5

// confirm repeats the wait for a node whose daemon has just started. Such a node forwards traffic by its old rules
// until it has received the endpoint table and adopted its tasks, which can take longer than the timeout.
func confirm(ctx context.Context, e Endpoints, taskID string, timeout time.Duration) (missing []string) {
	for range startingAttempts {
		attempt, cancel := context.WithTimeout(ctx, timeout)
		missing = e.AwaitApplied(attempt, taskID)
		cancel()
		if len(missing) == 0 || ctx.Err() != nil || !e.Starting(missing) {
			break
		}
	}
	return missing
}

// awaitUnread checks a stopping task for unread connections every unreadPause, for at most unreadTimeout.
const (
	unreadPause   = 10 * time.Millisecond
	unreadTimeout = time.Second
)

// drain removes the task from names and balancers on every node before it is stopped. If clients looked up the task's
// own address, it then waits until that answer has expired, since they may still connect.
func (w *taskRunner) drain(ctx context.Context, t *api.Task) {
	if t.Spec.ContainerSpec == nil { // the managers already count the task as ended, and have released its addresses
		w.withdraw()
		w.restoreDone()
		return
	}
	w.publish(t, endpoint.Draining)
	w.restoreDone()
	if missing := w.awaitApplied(ctx); len(missing) > 0 {
		w.a.cfg.Logger.Warn("failed to confirm that all nodes have stopped routing to a task, stopping it anyway",
			"task", w.id, "silent", missing)
	}
	w.mu.Lock()
	serves := w.local.Status.State == swarm.TaskStateRunning && !w.local.Unhealthy
	w.mu.Unlock()
	if !serves {
		return
	}
	if w.a.usesDNSRR(t) {
		wait.Sleep(ctx, w.a.cfg.NameTTL)
	}
	// the node's network also has sockets of other programs; Shoal sends no clients there
	if !t.OnHost() && !w.isLocal.Load() {
		w.awaitProxied(ctx, t)
		w.awaitUnread(ctx)
	}
}

// awaitUnread gives the task time to read from the clients that connected before they learned that it stops. Most
// programs finish their current requests on a stop signal, but close connections from which they have not read yet.
// awaitUnread returns after two checks in a row without such a connection, unreadPause apart, and after
// unreadTimeout at the latest, because some clients connect and send nothing.
func (w *taskRunner) awaitUnread(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, unreadTimeout)
	defer cancel()
	for quiet := 0; quiet < 2 && ctx.Err() == nil; {
		switch waiting, err := w.a.cfg.Network.UnreadConnections(w.id); {
		case err != nil:
			w.a.cfg.Logger.Debug("failed to check whether a stopping task has yet to read a client's request",
				"task", w.id, "error", err)
			return
		case waiting > 0:
			quiet = 0
		default:
			quiet++
		}
		if quiet < 2 {
			wait.Sleep(ctx, unreadPause)
		}
	}
}

// emitNetworks publishes that the task's container has joined or left its networks. One that nobody has tried to start
// does neither.
func (w *taskRunner) emitNetworks(action events.Action) {
	_, t := w.current()
	if t == nil || w.status().ContainerStatus == nil {
		return
	}
	w.emitAttachments(action, t.NetworksAttachments, nil)
}

// emitAttachments is emitNetworks for those of some networks that are not among others.
func (w *taskRunner) emitAttachments(action events.Action, some, others []swarm.NetworkAttachment) {
	for _, at := range some {
		same := func(o swarm.NetworkAttachment) bool { return o.Network.ID == at.Network.ID }
		if w.a.cfg.EmitNetwork == nil || slices.ContainsFunc(others, same) {
			continue
		}
		w.a.cfg.EmitNetwork(action, at.Network.ID, map[string]string{
			"name": at.Network.Spec.Name, "type": at.Network.DriverState.Name, "container": w.containerID(),
		})
	}
}

// emitHealth publishes a change of the task's health.
func (w *taskRunner) emitHealth(s container.HealthStatus) {
	if c, err := w.a.cfg.Runtime.Get(w.a.ctx, w.containerID()); err == nil {
		w.a.cfg.Runtime.Emit(events.Action(string(events.ActionHealthStatus)+": "+string(s)), c, nil)
	}
}

// endpoints returns where the task's endpoint is published.
func (w *taskRunner) endpoints() Endpoints {
	if w.isLocal.Load() {
		return ownNode{w.a.cfg.Network}
	}
	return w.a.cfg.Endpoints
}

// ownNode is the Endpoints of a local task. Only its own node has to know of it, which plans from the task itself.
type ownNode struct{ Network }

func (ownNode) Publish(string, endpoint.Value)          {}
func (ownNode) Withdraw(string)                         {}
func (ownNode) AwaitAnnounced(context.Context)          {}
func (ownNode) Starting([]string) bool                  { return false }
func (ownNode) AwaitWithdrawn(context.Context) []string { return nil }

func (n ownNode) AwaitApplied(ctx context.Context, _ string) (missing []string) {
	if err := n.Sync(ctx); err != nil {
		return []string{err.Error()}
	}
	return nil
}
