package agent

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/api/problem"
	"shoal/internal/durable"
	"shoal/internal/wait"
	"shoal/node/runtime"
	"shoal/overlay/endpoint"
)

// taskRunner moves one task through its states, in a goroutine of its own. The agent hands in new versions of the task
// with set. mu guards the fields that others read or change too: task, lastTask, local, health and warning.
type taskRunner struct {
	a  *Agent
	id string
	// isLocal is set if no other node knows of the task. It has no endpoint record, and is not reported. isLocal is
	// cleared when the container joins an overlay network, and is never set again.
	isLocal atomic.Bool

	// publishing is held while the task's endpoint changes. stopping is true once a user stops the task.
	publishing          sync.Mutex
	stopping, withdrawn bool
	published           endpoint.State
	// holds is set if the namespace of a replacement task may hold connections.
	holds atomic.Bool

	saving   sync.Mutex
	mu       sync.Mutex
	task     *api.Task // nil: no longer assigned
	lastTask *api.Task // the last version that was assigned with a specification, which ended tasks lose
	local    local
	changed  chan struct{} // holds one token after every set
	// reassigned is like changed, but for watchHTTPPorts. The agent also calls set when a service changes.
	reassigned chan struct{}
	// restoreDone closes restored, for which AwaitRestored waits after a restart of the daemon: the task's endpoint is
	// published again, or the other nodes need not wait for that, as the task ends or does not serve yet.
	restored    chan struct{}
	restoreDone func()
	adopted     chan struct{} // closed by markAdopted: the agent has checked whether the task survived the restart
	markAdopted func()
	// leaveNetworks publishes once that the container has left its networks: as in Docker, before its exit.
	leaveNetworks func()
	prepared      bool // this run has created everything that a start needs
	retries       int  // how often the task was prepared again because containerd was down
	// connected is the version of the task that was passed to Network.Connect last. connectErr is the result, if the
	// container was running.
	connected  *api.Task
	connectErr error
	// create makes the container of a prepared task that waits for the end of another one, see makePending
	create func(context.Context) error
	health *container.Health // replaced, never changed; nil without a health check
	// awaitExit waits until the container that runs has exited
	awaitExit func(context.Context) (runtime.Status, error)
}

// local is the part of a task's state that must survive a restart of the node.
type local struct {
	Status swarm.TaskStatus
	// Detached is true once the namespace of a finished task is removed.
	Detached bool
	// Check is the task's health check, nil without one. Unhealthy is true once it failed: the task must be stopped.
	Check     *healthCheck `json:",omitempty"`
	Unhealthy bool         `json:",omitempty"`
	// Container is the id of a standalone container, "" if the id follows from the task's, see ContainerID.
	Container string `json:",omitempty"`
	// NamesInterfaces is true if the task's interfaces have the names that its networks choose. Earlier versions
	// ignored these, and the interfaces of a running task keep their names.
	NamesInterfaces bool `json:",omitempty"`
	// Exposed are the TCP ports that the image exposes.
	Exposed  []uint16     `json:",omitempty"`
	Observed api.Observed `json:"Observed,omitzero"`
	// HoldsUntil is when a replacement task stops holding connections at the latest. It is zero for other tasks.
	HoldsUntil time.Time `json:",omitzero"`
	// Cause classifies Status. It changes together with the texts of Status.
	Cause api.ProblemCode `json:",omitempty"`
	// Last is the status of a container that has ended, in files of earlier versions. restoreContainer hands it to the
	// runtime.
	Last *runtime.Status `json:",omitempty"`
	// Retired is true once retire is done.
	Retired bool `json:"Retired,omitempty"`
}

func newRunner(a *Agent, id string, t *api.Task) *taskRunner {
	w := &taskRunner{
		a: a, id: id, task: t, lastTask: t, local: local{Container: containerOf(t)},
		changed: make(chan struct{}, 1), reassigned: make(chan struct{}, 1),
		restored: make(chan struct{}), adopted: make(chan struct{}),
	}
	w.isLocal.Store(t.IsLocal() || a.cfg.Endpoints == nil)
	w.awaitExit = func(ctx context.Context) (runtime.Status, error) { return a.cfg.Runtime.Wait(ctx, w.containerID()) }
	w.restoreDone = sync.OnceFunc(func() { close(w.restored) })
	w.markAdopted = sync.OnceFunc(func() { close(w.adopted) })
	w.leaveNetworks = sync.OnceFunc(func() { w.emitNetworks(events.ActionDisconnect) })
	return w
}

// set hands the task runner a new version of its task. It reports whether the managers have just taken over a local
// task, so that they need its status.
func (w *taskRunner) set(t *api.Task) (assignedNow bool) {
	w.mu.Lock()
	if assignedNow = w.task.IsLocal() && t != nil && !t.IsLocal(); assignedNow {
		w.isLocal.Store(false)
	}
	w.task = t
	if t != nil && (t.Spec.ContainerSpec != nil || w.lastTask == nil) {
		w.lastTask = t
	}
	w.mu.Unlock()
	for _, c := range []chan struct{}{w.changed, w.reassigned} {
		select {
		case c <- struct{}{}:
		default:
		}
	}
	return assignedNow
}

func (w *taskRunner) current() (task, seen *api.Task) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.task, w.lastTask
}

func (w *taskRunner) status() swarm.TaskStatus {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.local.Status
}

func (w *taskRunner) report() api.TaskReport {
	w.mu.Lock()
	defer w.mu.Unlock()
	return api.TaskReport{TaskID: w.id, Status: w.local.Status, Cause: w.local.Cause, Observed: w.local.Observed}
}

func (w *taskRunner) dir() string { return filepath.Join(w.a.cfg.Dir, "tasks", w.id) }

// run makes one transition after another until the task is cleaned up or ctx ends.
func (w *taskRunner) run(ctx context.Context) {
	defer w.restoreDone()
	defer w.markAdopted()
	defer w.forgetHeld()
	if err := w.load(); err != nil {
		w.a.cfg.Logger.Warn("failed to load the saved state of a task", "task", w.id, "error", err)
		switch task, _ := w.current(); {
		case w.endedUnknown():
		case task != nil && api.Rank(task.Status.State) >= api.Rank(swarm.TaskStateAccepted):
			w.failByNode(swarm.TaskStateFailed, err)
		default: // a replacement would fail in the same way, so the restart delay must apply
			w.fail(swarm.TaskStateFailed, err)
		}
	}
	if err := w.resume(ctx); err != nil && ctx.Err() == nil {
		w.failByNode(swarm.TaskStateFailed, err)
	}
	w.markAdopted()
	if s := w.status().State; api.Rank(s) < api.Rank(swarm.TaskStateRunning) || api.Terminal(s) {
		w.restoreDone() // such a task may take long to start, and AwaitRestored must not wait for it
	}
	for ctx.Err() == nil {
		task, _ := w.current()
		if task == nil {
			if w.removed(ctx) {
				return
			}
			continue
		}
		w.step(ctx, task)
	}
}

// step makes the one transition that the task's state and desired state call for. It returns when something has
// changed.
func (w *taskRunner) step(ctx context.Context, t *api.Task) {
	state := w.status().State
	switch {
	case api.Terminal(state), w.endedUnknown():
		w.exited(ctx, t)
	case !t.ShouldRun():
		w.shutDown(ctx, t)
	case state == "":
		w.accept(t)
	case api.Rank(state) < api.Rank(swarm.TaskStateStarting) && !w.prepared:
		w.prepare(ctx, t)
	case t.StandsBy() && !w.local.Observed.Called:
		w.standBy(ctx)
	case api.Rank(state) < api.Rank(swarm.TaskStateStarting):
		if api.Rank(t.DesiredState) < api.Rank(swarm.TaskStateRunning) {
			w.wait(ctx)
			return
		}
		w.start(ctx, t)
	default:
		w.watch(ctx, t)
	}
}

func (w *taskRunner) wait(ctx context.Context) {
	select {
	case <-w.changed:
	case <-ctx.Done():
	}
}

// exited removes the namespace of a task that has ended, and retires it once the managers know the end. Then it
// waits for a change. The container may still run if the task failed for another reason than its exit.
func (w *taskRunner) exited(ctx context.Context, t *api.Task) {
	if !w.local.Detached {
		w.withdraw()
		err := w.stop(ctx, t)
		if err == nil {
			err = w.a.cfg.Network.Disconnect(ctx, w.id)
		}
		if err == nil {
			w.a.applied.taskCleanedUp(w.id) // before a driver that may not answer
			err = w.unmountVolumes(ctx)
		}
		if ctx.Err() != nil {
			return
		}
		if err != nil {
			w.a.cfg.Logger.Error("failed to release the network namespace or volumes of a finished task",
				"task", w.id, "error", err)
			wait.Sleep(ctx, retryDelay)
			return
		}
		w.mu.Lock()
		w.local.Detached = true
		w.mu.Unlock()
		w.persist()
		w.leaveNetworks()
		if err := w.emptyLargeCopies(); err != nil {
			w.a.cfg.Logger.Warn("failed to delete the project files of a finished task", "task", w.id, "error", err)
		}
	}
	w.a.applied.taskCleanedUp(w.id)
	// A finished backup task stays until the next run, and must not keep a user from removing its live volumes.
	isOver := !t.ShouldRun() || t.ServiceLabels[labels.Backup] != ""
	if isOver && !w.local.Retired && !w.isStandalone() {
		if err := w.retire(ctx); err != nil {
			if ctx.Err() == nil {
				w.a.cfg.Logger.Error("failed to release the volumes of an ended task", "task", w.id, "error", err)
				wait.Sleep(ctx, retryDelay)
			}
			return
		}
	}
	w.wait(ctx)
}

// removed removes everything that belongs to a task that is no longer assigned. It returns false if something could
// not be removed and the task runner must try again.
func (w *taskRunner) removed(ctx context.Context) bool {
	if t, seen := w.current(); t == nil && seen != nil && !api.Terminal(w.status().State) && w.status().State != "" {
		w.shutDown(ctx, seen)
		if ctx.Err() != nil {
			return false
		}
	}
	w.withdraw()
	err := w.removeContainer(ctx)
	if !w.local.Detached {
		err = errors.Join(err, w.a.cfg.Network.Disconnect(ctx, w.id))
	}
	if err == nil {
		err = w.releaseVolumes(ctx)
	}
	if err == nil {
		err = os.RemoveAll(w.dir())
	}
	if err != nil {
		w.a.cfg.Logger.Error("failed to clean up a removed task", "task", w.id, "error", err)
		wait.Sleep(ctx, retryDelay)
		return false
	}
	if !w.local.Detached {
		w.leaveNetworks()
	}
	w.a.dropRunner(w.id)
	w.a.applied.taskCleanedUp(w.id) // after dropRunner: until then syncRunners would mark it as ending again
	return true
}

// holdRevision keeps the managers from giving the addresses of a task that ends to another one.
func (w *taskRunner) holdRevision() {
	if !w.isLocal.Load() {
		w.a.applied.taskEnding(w.id)
	}
}

// advance sets and reports a new state.
func (w *taskRunner) advance(s swarm.TaskState, message string) {
	w.update(func(st *swarm.TaskStatus) { st.State, st.Message, st.Err, w.local.Cause = s, message, "", "" })
}

// fail ends the task with an error.
func (w *taskRunner) fail(s swarm.TaskState, err error) {
	cause := problem.CauseFailed
	if s == swarm.TaskStateRejected {
		cause = problem.CauseRejected
	}
	w.update(func(st *swarm.TaskStatus) {
		st.State, st.Message, st.Err = s, string(s), err.Error()
		w.local.Cause = cmp.Or(problem.CauseOfError(err), cause)
	})
}

// update changes, saves and reports the status. It holds w.mu while it calls change.
func (w *taskRunner) update(change func(*swarm.TaskStatus)) {
	w.mu.Lock()
	st := w.local.Status
	was := st.State
	if st.ContainerStatus != nil {
		c := *st.ContainerStatus
		st.ContainerStatus = &c
	}
	change(&st)
	if api.Rank(st.State) < api.Rank(was) {
		w.mu.Unlock()
		panic(fmt.Sprintf("agent: task %s would move backwards from %s to %s", w.id, was, st.State))
	}
	st.Timestamp = time.Now()
	if api.Terminal(st.State) {
		w.holdRevision() // before the new state can be reported
	}
	w.local.Status = st
	w.mu.Unlock()
	w.persist()
	w.a.markUnreported(w.id)
	if w.isStandalone() {
		w.a.cfg.Standalone.StatusChanged(w.id, st)
	}
}

func (w *taskRunner) persist() {
	w.saving.Lock() // one at a time, so that the newest state is the last on disk
	defer w.saving.Unlock()
	w.mu.Lock()
	raw, err := json.Marshal(w.local)
	write := durable.Write
	if w.isLocal.Load() && api.Rank(w.local.Status.State) < api.Rank(swarm.TaskStateStarting) {
		// No manager knows this state, and after a power cut the unfinished start of the container fails in any case.
		write = durable.WriteCache
	}
	w.mu.Unlock()
	if err == nil {
		err = errors.Join(durable.MkdirAll(w.dir(), 0o700), write(filepath.Join(w.dir(), "state.json"), raw))
	}
	if err != nil {
		w.a.cfg.Logger.Error("failed to save the state of a task, which will be lost if the daemon restarts",
			"task", w.id, "error", err)
	}
}

func (w *taskRunner) load() error {
	var l local
	err := durable.ReadJSON(filepath.Join(w.dir(), "state.json"), &l, nil)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("load the saved task state: %w", err)
	}
	if api.Terminal(l.Status.State) && !w.isLocal.Load() {
		w.a.applied.taskEndedBefore(w.id)
	}
	w.mu.Lock()
	if l.Container == "" {
		l.Container = w.local.Container
	}
	w.local = l
	w.mu.Unlock()
	w.restoreContainer()
	return nil
}

// restoreContainer gives the container of an ended task back to the runtime, from which earlier versions removed it.
func (w *taskRunner) restoreContainer() {
	last := w.local.Last
	if last == nil {
		return
	}
	if err := w.a.cfg.Runtime.Restore(w.a.ctx, *last); err != nil {
		w.a.cfg.Logger.Error("failed to restore the container of an ended task to the container list",
			"task", w.id, "error", err)
		return
	}
	w.mu.Lock()
	w.local.Last = nil
	w.mu.Unlock()
	w.persist()
}
