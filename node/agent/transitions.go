package agent

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/api/problem"
	"shoal/internal/wait"
	"shoal/node/runtime"
	"shoal/overlay/endpoint"
)

// Bounds of the transitions.
const (
	retryDelay     = 500 * time.Millisecond
	appliedTimeout = 2 * time.Second
	acceptPollMin  = 2 * time.Millisecond
	acceptPollMax  = 100 * time.Millisecond
)

// prepare pulls the image and creates the namespace and the container.
func (w *taskRunner) prepare(ctx context.Context, t *api.Task) {
	auth, known := w.a.registryAuth(t)
	if !known {
		w.wait(ctx)
		return
	}
	if api.Rank(w.status().State) < api.Rank(swarm.TaskStatePreparing) { // after a restart the state may be higher
		w.advance(swarm.TaskStatePreparing, "preparing")
	}
	t = withholding(t, anyNetwork) // until takeAddresses
	err := w.interruptible(ctx, func(ctx context.Context) error {
		if err := w.createContainer(ctx, t, auth); err != nil {
			return err
		}
		if t.StandsBy() {
			return w.takeClients(ctx, t)
		}
		w.holdForHandover(ctx, t)
		return nil
	})
	switch {
	case ctx.Err() != nil || w.unwanted():
	case err != nil:
		w.rejectOrRetry(ctx, t, err)
	default:
		w.prepared = true
		w.advance(swarm.TaskStateReady, "prepared")
	}
}

func (w *taskRunner) createContainer(ctx context.Context, t *api.Task, auth string) error {
	c := t.Spec.ContainerSpec
	if c == nil || c.Image == "" {
		return fmt.Errorf("task %s has no container specification", t.ID)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	w.publish(t, endpoint.Starting)
	connected := w.connect(ctx, t) // while the image is pulled
	image, err := w.a.ensureImage(ctx, t, auth)
	if err != nil {
		cancel()
		connected()
		return err
	}
	namespace, err := connected()
	if err != nil {
		return fmt.Errorf("set up the network of task %s: %w", t.ID, err)
	}
	if err := w.awaitAllowed(ctx, t); err != nil {
		return err
	}
	if err := w.a.awaitFiles(ctx, t); err != nil {
		return err
	}
	spec, err := w.container(t, image, namespace)
	if err != nil {
		return err
	}
	w.mu.Lock()
	w.local.Check, w.local.Exposed = healthCheckOf(t, image), exposedPorts(image)
	w.local.NamesInterfaces, w.local.Observed.ImageHasNoVolume = true, len(image.Volumes) == 0
	w.mu.Unlock()
	if w.create = nil; api.Rank(t.DesiredState) < api.Rank(swarm.TaskStateRunning) && hasVolumes(c.Mounts) {
		w.create = func(ctx context.Context) error { return w.makeContainer(ctx, t, image, spec) }
		return nil
	}
	return w.makeContainer(ctx, t, image, spec)
}

// connect starts to connect the task's network, and returns a function that waits for the result.
func (w *taskRunner) connect(ctx context.Context, t *api.Task) (connected func() (namespace string, err error)) {
	var namespace string
	var err error
	w.connected = t
	done := make(chan struct{})
	go func() {
		defer close(done)
		namespace, err = w.a.cfg.Network.Connect(ctx, t)
	}()
	return func() (string, error) { <-done; return namespace, err }
}

// acquireStart waits until the task's service may create or start another container. The caller calls release.
func (w *taskRunner) acquireStart(ctx context.Context, t *api.Task) (release func(), err error) {
	return w.a.starts.acquire(ctx, versionOf(t))
}

// start starts the container and records its pid and ports.
func (w *taskRunner) start(ctx context.Context, t *api.Task) {
	if err := w.a.cfg.Network.CheckHostPorts(t); err != nil {
		w.fail(swarm.TaskStateRejected, err)
		return
	}
	if !w.takeAddresses(ctx, t) || !w.makePending(ctx, t) || !w.awaitClient(ctx, t) {
		return
	}
	var done func()
	err := w.interruptible(ctx, func(ctx context.Context) (err error) {
		done, err = w.acquireStart(ctx, t)
		return err
	})
	if err != nil {
		return // the task is no longer wanted, or the daemon is stopping
	}
	if !w.requireRuntime(ctx, t) {
		done()
		return
	}
	w.update(func(st *swarm.TaskStatus) {
		st.State, st.Message, st.Err, w.local.Cause = swarm.TaskStateStarting, "starting", "", ""
		st.ContainerStatus = &swarm.ContainerStatus{ContainerID: w.containerIDLocked()}
	})
	w.emitNetworks(events.ActionConnect)
	pid, err := w.startContainer(ctx)
	done()
	if err != nil {
		if ctx.Err() == nil {
			w.failStart(ctx, t, err)
		}
		return
	}
	w.recordStart(t, pid)     // not saved, because resume reads the same from the runtime
	if w.local.Check != nil { // it may be starting for long, and people look for its process
		w.a.markUnreported(w.id)
	}
}

// startContainer starts the container, and sees to it that watch learns of its exit even if a user removes it at once.
func (w *taskRunner) startContainer(ctx context.Context) (pid int, err error) {
	w.a.cfg.Runtime.OnExit(ctx, w.containerID(), w.leaveNetworks)
	if w.awaitExit, err = w.a.cfg.Runtime.Await(ctx, w.containerID(), container.WaitConditionNextExit); err != nil {
		return 0, err
	}
	return w.a.cfg.Runtime.Start(ctx, w.containerID())
}

// recordStart notes what the status of a running container says.
func (w *taskRunner) recordStart(t *api.Task, pid int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.local.Status.ContainerStatus = &swarm.ContainerStatus{ContainerID: w.containerIDLocked(), PID: pid}
	w.local.Status.PortStatus = swarm.PortStatus{Ports: hostPorts(t)}
}

// watch waits until a started task exits or is no longer wanted. Meanwhile it publishes the task as ready once it is
// healthy, or, without a health check, once it accepts connections. If the task becomes unhealthy, watch stops it.
func (w *taskRunner) watch(ctx context.Context, t *api.Task) {
	if w.local.Unhealthy { // an earlier run had begun to stop it
		w.endUnhealthy(ctx, t)
		return
	}
	var helpers sync.WaitGroup
	defer helpers.Wait()
	inner, cancel := context.WithCancel(ctx)
	defer cancel()
	exited, ready := make(chan exit, 1), make(chan struct{})
	helpers.Go(func() {
		st, err := w.awaitExit(inner)
		exited <- exit{st, err}
	})
	if labels.IsOneOff(t.ServiceLabels) {
		started := t
		helpers.Go(func() { w.stopWithoutClient(inner, started) })
	}
	t = w.follow(ctx, t)
	health := w.startReadinessChecks(inner, &helpers, t, ready)
	var applied <-chan struct{}
	for {
		select {
		case <-ctx.Done():
			return
		case e := <-exited:
			w.countCrash(t, e.status)
			w.recordExit(ctx, e)
			return
		case <-ready:
			ready = nil
			if !w.unwanted() {
				applied = w.publishReady(inner, &helpers, t)
			}
		case <-applied:
			applied = nil
			w.recordRunning(t)
		case s := <-health:
			w.emitHealth(s)
			switch {
			case w.unwanted(), t.Standalone(): // as in Docker, the health of such a container is only shown
			case s == container.Healthy:
				applied = w.publishReady(inner, &helpers, t)
			case s == container.Unhealthy:
				cancel()
				w.endUnhealthy(ctx, t)
				return
			}
		case <-w.changed:
			if w.unwanted() {
				return
			}
			t = w.follow(ctx, t)
		}
	}
}

// startReadinessChecks closes ready once the task accepts connections, or at once if the task was running before this
// node restarted. For a task with a health check it starts the checks instead, and returns the channel that gets the
// changes of its health.
func (w *taskRunner) startReadinessChecks(ctx context.Context, helpers *sync.WaitGroup,
	t *api.Task, ready chan<- struct{}) (health <-chan container.HealthStatus) {
	check, running := w.local.Check, w.status().State == swarm.TaskStateRunning
	switch {
	case running:
		st, err := w.a.cfg.Runtime.Get(ctx, w.containerID())
		if err != nil || st.State == runtime.Running { // otherwise Runtime.Wait reports the exit
			close(ready)
		}
	case check == nil, t.Standalone():
		helpers.Go(func() {
			timedOut := w.awaitAccept(ctx, t)
			if ctx.Err() == nil {
				close(ready)
			}
			if timedOut {
				w.watchClosedPorts(ctx, t)
			}
		})
	case w.holds.Load() && w.isNamesake(t):
		helpers.Go(func() {
			w.awaitAccept(ctx, t)
			w.letClientsIn(ctx)
		})
	}
	last := w.report()
	if !running && check != nil || running && problem.CauseOf(last.Status, last.Cause) == problem.CauseNotListening {
		helpers.Go(func() { w.watchClosedPorts(ctx, t) }) // a health check may probe another port
	}
	if labels.UsesProxy(t.ServiceLabels) {
		helpers.Go(func() { w.watchHTTPPorts(ctx, t) })
	}
	if check == nil {
		return nil
	}
	changes, now := make(chan container.HealthStatus), w.healthNow(ctx, running)
	w.setHealth(now) // whoever learns that the task runs also sees that it is checked
	helpers.Go(func() { w.runHealthChecks(ctx, check, now, changes) })
	return changes
}

// healthNow returns the task's health before the first check. A task that was running before this node restarted
// counts as healthy.
func (w *taskRunner) healthNow(ctx context.Context, running bool) health {
	h := health{started: time.Now()}
	if st, err := w.a.cfg.Runtime.Get(ctx, w.containerID()); err == nil && !st.StartedAt.IsZero() {
		h.started = st.StartedAt
	}
	if h.Status = container.Starting; running {
		h.Status = container.Healthy
	}
	return h
}

// endUnhealthy stops a task whose health check failed, and marks it as failed. It drains the task first, so that no
// request is lost.
func (w *taskRunner) endUnhealthy(ctx context.Context, t *api.Task) {
	w.mu.Lock()
	w.local.Unhealthy = true
	w.mu.Unlock()
	w.persist() // so that a restart of the node in between does not publish the task again
	w.drain(ctx, t)
	w.restoreDone()
	if err := w.stop(ctx, t); err != nil {
		if ctx.Err() == nil {
			w.a.cfg.Logger.Error("failed to stop an unhealthy task", "task", w.id, "error", err)
			wait.Sleep(ctx, retryDelay)
		}
		return
	}
	st, _ := w.a.cfg.Runtime.Get(ctx, w.containerID()) // without an answer, the exit code is not known
	w.withdraw()
	w.a.cfg.Network.SetLive(w.id, false)
	w.recordEnd(st)
	w.fail(swarm.TaskStateFailed, problem.WithCause(problem.CauseUnhealthy,
		unhealthyError(st.ExitCode, w.failedCheck())))
}

// unhealthyError returns Docker's error text, followed by the reason if there is one. It omits the exit code if that
// is 0.
func unhealthyError(code int, reason string) error {
	text := "unhealthy container"
	if reason != "" {
		text += ": " + reason
	}
	if code == 0 {
		return fmt.Errorf("task: %s", text)
	}
	return fmt.Errorf("task: non-zero exit (%d): %s", code, text)
}

type exit struct {
	status runtime.Status
	err    error
}

// recordExit records the exit of a container that the agent did not stop.
func (w *taskRunner) recordExit(ctx context.Context, e exit) {
	if ctx.Err() != nil {
		return
	}
	w.withdraw()
	w.a.cfg.Network.SetLive(w.id, false)
	w.restoreDone()
	switch {
	case e.err != nil:
		w.fail(swarm.TaskStateFailed, e.err)
	case e.status.Lost && !w.isStandalone():
		w.recordEnd(e.status)
		w.failByNode(swarm.TaskStateFailed, errContainerLost)
	case e.status.ExitCode != 0:
		w.recordEnd(e.status)
		w.fail(swarm.TaskStateFailed, exitError(e.status))
	default:
		w.recordEnd(e.status)
		w.advance(swarm.TaskStateComplete, "finished")
	}
}

func exitError(s runtime.Status) error {
	if s.OOMKilled {
		return problem.WithCause(problem.CauseOutOfMemory,
			fmt.Errorf("task: non-zero exit (%d): out of memory", s.ExitCode))
	}
	return fmt.Errorf("task: non-zero exit (%d)", s.ExitCode)
}

// recordEnd notes the exit code of a container that has ended.
func (w *taskRunner) recordEnd(st runtime.Status) {
	w.mu.Lock()
	defer w.mu.Unlock()
	c := swarm.ContainerStatus{ContainerID: w.containerIDLocked()}
	if w.local.Status.ContainerStatus != nil {
		c = *w.local.Status.ContainerStatus
	}
	c.ExitCode, c.PID = st.ExitCode, 0
	w.local.Status.ContainerStatus = &c
}

// shutDown stops a task without losing requests: first all nodes stop sending new connections, then the container
// gets the stop signal, and the namespace is removed last.
func (w *taskRunner) shutDown(ctx context.Context, t *api.Task) {
	if api.Rank(w.status().State) >= api.Rank(swarm.TaskStateStarting) {
		w.drain(ctx, t)
		err := w.awaitRuntime(ctx, t) // a stop signal that cannot be sent would end the grace period early
		if err == nil {
			err = w.stop(ctx, t)
		}
		if err != nil {
			if ctx.Err() == nil {
				w.a.cfg.Logger.Error("failed to stop a task", "task", w.id, "error", err)
				wait.Sleep(ctx, retryDelay)
			}
			return
		}
		if st, err := w.a.cfg.Runtime.Get(ctx, w.containerID()); err == nil {
			w.recordEnd(st)
		}
	}
	if ctx.Err() == nil {
		w.restoreDone()
		w.a.cfg.Network.SetLive(w.id, false)
		w.advance(swarm.TaskStateShutdown, "shutdown")
	}
}

func grace(t *api.Task) time.Duration {
	if c := t.Spec.ContainerSpec; c != nil && c.StopGracePeriod != nil {
		return *c.StopGracePeriod
	}
	return api.DefaultStopGrace
}

// interruptible runs f with a context that also ends when the task is no longer wanted.
func (w *taskRunner) interruptible(ctx context.Context, f func(context.Context) error) error {
	return w.interruptibleBy(ctx, w.unwanted, f)
}

// interruptibleBy runs f with a context that also ends when over returns true after a change of the task.
func (w *taskRunner) interruptibleBy(ctx context.Context, over func() bool, f func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan error, 1)
	go func() { done <- f(ctx) }()
	defer cancel()
	for {
		select {
		case err := <-done:
			return err
		case <-w.changed:
			if over() {
				cancel()
				return <-done
			}
		}
	}
}

func (w *taskRunner) unwanted() bool {
	task, _ := w.current()
	return task == nil || !task.ShouldRun()
}

func ignoreMissing(err error) error {
	if errdefs.IsNotFound(err) {
		return nil
	}
	return err
}
