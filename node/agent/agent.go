// Package agent runs the tasks of a node: the tasks that the managers assign, and the tasks of standalone containers.
// It saves the assignments on disk, moves each task through its states, publishes the task's endpoints and reports its
// status. Each task has one task runner, and its state never moves backwards.
//
// The agent never configures the network or starts a process itself. It uses interfaces for the runtime, the network
// and the endpoint table.
//
// Before the stop signal, the node checks the task's sockets every 10 ms for connections from which the application has
// read nothing. It sends the signal after two consecutive checks find none, or after one second.
package agent

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/node/plan"
	"shoal/overlay/endpoint"
)

// Network gives tasks their network namespace. Every method may be repeated.
type Network interface {
	// Adopt registers a task of an earlier run, which keeps the namespace it has.
	Adopt(task *api.Task) error
	// Connect creates the task's namespace and connects it; when it returns, names and balancers work inside. It
	// returns the namespace's path, "" for a task in the node's own network, which needs no namespace.
	Connect(ctx context.Context, task *api.Task) (namespace string, err error)
	// AwaitLAN waits until a connected task may use its addresses on macvlan and ipvlan networks. It calls waiting with
	// the reason for a long wait.
	AwaitLAN(ctx context.Context, task *api.Task, waiting func(reason string)) error
	// CheckHostPorts returns an error if another program of the host has one of the task's host-mode ports.
	CheckHostPorts(task *api.Task) error
	// SetLive opens the task's host-mode ports, or closes them.
	SetLive(taskID string, live bool)
	// GatewayAddr returns the task's address on the node's bridge, the zero value if it has none there.
	GatewayAddr(taskID string) netip.Prefix
	// Disconnect removes the namespace.
	Disconnect(ctx context.Context, taskID string) error
	// Accepts reports whether a program accepts TCP connections on all of the ports: in the task's namespace, or on
	// the node for a task in the node's own network. Without ports it returns true.
	Accepts(ctx context.Context, task *api.Task, ports []uint16) bool
	// UnreadConnections counts the clients that have connected to the task and from which its program has read
	// nothing yet.
	UnreadConnections(taskID string) (int, error)
	// ProxiedConnections counts the connections that HTTP proxies have to the ports of the task.
	ProxiedConnections(taskID string, ports []uint16) (int, error)
	// Trigger makes the network follow a change of assignments or statuses soon.
	Trigger()
	// Sync waits until the host's own namespace has followed all changes so far.
	Sync(ctx context.Context) error
}

// HostFiles provides the content of files in a task's /etc.
type HostFiles interface {
	// ResolvConf returns the task's resolv.conf.
	ResolvConf(t *api.Task) string
	// Hosts returns the machine's own hosts file, "" if it cannot be read.
	Hosts() string
}

// Endpoints writes the endpoint records of this node's tasks.
type Endpoints interface {
	// Publish sets the endpoint of the task and sends it to the other nodes.
	Publish(taskID string, v endpoint.Value)
	// Withdraw removes the endpoint of the task.
	Withdraw(taskID string)
	// AwaitAnnounced waits until this node shows its endpoints to the other nodes, or until ctx ends. After a restart
	// it shows the endpoints of all its earlier tasks at once, see AwaitRestored.
	AwaitAnnounced(ctx context.Context)
	// AwaitApplied waits until every live node has applied the task's newest published endpoint, or until ctx ends.
	// It returns the nodes that did not confirm.
	AwaitApplied(ctx context.Context, taskID string) (missing []string)
	// Starting reports whether the daemon of one of the nodes has just started, so that its network may be late.
	Starting(nodeIDs []string) bool
	// AwaitWithdrawn waits until every live node has applied all withdrawals so far, or until ctx ends. It returns
	// the nodes that did not confirm. It waits only once for a withdrawal: later calls skip those that timed out.
	AwaitWithdrawn(ctx context.Context) (missing []string)
}

// Config of an Agent. All fields are required except Activator, Endpoints, Standalone, Scale, Defaults, Socket and
// EmitNetwork.
type Config struct {
	Self     plan.Self
	Hostname string
	// Dir is the agent's own directory. It holds the assignments and one directory per task.
	Dir     string
	Runtime *Containers
	// UIMounts returns the mounts for a task of the shared web UI. It may be nil.
	UIMounts func() ([]mount.Mount, error)
	// Backups may be nil.
	Backups Backups
	Volumes Volumes
	// ClusterVolumes has the volumes of storage drivers.
	ClusterVolumes ClusterVolumes
	Network        Network
	// Activator is nil on a node that cannot hold connections.
	Activator Activator
	// Endpoints is nil on a node outside a swarm. The agent then runs local tasks only, and gets no assignments.
	Endpoints Endpoints
	// Suspended is set without Endpoints if the node belongs to a swarm that it cannot resume. The agent then ignores
	// the stored assignments, and leaves the swarm's tasks for the agent that runs after the node has resumed.
	Suspended bool
	// Standalone has the containers that belong to no service. It may be nil on a node without any.
	Standalone Standalone
	HostFiles  HostFiles
	Logger     *slog.Logger
	// NameTTL is how long a client may cache a task's own address after a name lookup.
	NameTTL time.Duration
	// Scale multiplies the time that other nodes have to confirm an endpoint; the gossip that carries their
	// confirmations is slowed down by the same factor. 0 means 1.
	Scale float64
	// Defaults returns the node's settings for containers that do not choose for themselves. It may be nil.
	Defaults func() Defaults
	// Socket is the path of the node's own API, for tasks that mount Docker's. It may be "".
	Socket string
	// EmitNetwork publishes that a container joins or leaves a network. It may be nil.
	EmitNetwork func(action events.Action, id string, attributes map[string]string)
}

// scaleTimeout multiplies a timeout for answers of other nodes by Scale.
func (c Config) scaleTimeout(d time.Duration) time.Duration {
	if c.Scale <= 0 {
		return d
	}
	return time.Duration(float64(d) * c.Scale)
}

// Agent runs the tasks of one node.
type Agent struct {
	cfg Config
	ctx context.Context
	wg  sync.WaitGroup

	// paths is the last result of WatchPaths, which pathChecks wakes.
	paths      atomic.Pointer[map[string]api.PathState]
	pathChecks chan struct{}

	mu                sync.Mutex
	assigned          *Assigned
	snapshot          *snapshot // of assigned, nil until somebody asks
	runners           map[string]*taskRunner
	dirty             map[string]bool // tasks whose newest status is not reported yet
	wake              chan struct{}   // holds a token when there is something to report
	saves             chan struct{}
	earlierRunners    []*taskRunner // task runners of the tasks that an earlier run left
	applied           *appliedRevision
	starts            startLimiter
	outputs           sync.Mutex    // held by boundOutputs
	hasAssignment     chan struct{} // closed when the first full assignment of this run has arrived
	markHasAssignment func()
}

// New returns an Agent with the assignments that an earlier run saved in the directory.
func New(cfg Config) (*Agent, error) {
	if err := os.MkdirAll(filepath.Join(cfg.Dir, "tasks"), 0o700); err != nil {
		return nil, fmt.Errorf("create the agent directory: %w", err)
	}
	assigned, err := LoadAssigned(cfg.Dir)
	if err != nil {
		cfg.Logger.Warn("failed to load the saved task assignments, waiting for the managers to resend them",
			"error", err)
	}
	if cfg.Suspended {
		assigned = newAssigned()
	}
	a := &Agent{
		cfg: cfg, assigned: assigned, runners: map[string]*taskRunner{},
		dirty: map[string]bool{}, wake: make(chan struct{}, 1), saves: make(chan struct{}, 1),
		starts: newStartLimiter(), hasAssignment: make(chan struct{}), pathChecks: make(chan struct{}, 1),
	}
	a.markHasAssignment = sync.OnceFunc(func() { close(a.hasAssignment) })
	a.applied = newAppliedRevision(assigned.Revision, a.signal)
	return a, nil
}

// Run works until ctx ends, then waits for its task runners. It leaves running tasks alone. Apply may be called once
// Run has closed started.
func (a *Agent) Run(ctx context.Context, started chan<- struct{}) {
	a.mu.Lock()
	a.ctx = ctx
	a.syncRunners()
	a.earlierRunners = slices.Collect(maps.Values(a.runners))
	a.mu.Unlock()
	if a.cfg.Endpoints == nil && !a.cfg.Suspended {
		a.removeUnassigned()
	}
	close(started) // the task runners of an earlier run's tasks exist, see AwaitRestored
	defer a.wg.Wait()
	if a.cfg.Endpoints == nil {
		<-ctx.Done()
		return
	}
	a.wg.Go(func() { a.confirmEndedTasks(ctx) })
	a.keepSaved(ctx)
}

// Apply applies one message of the managers' assignment stream.
func (a *Agent) Apply(m api.Assignment) error {
	a.mu.Lock()
	a.assigned.apply(m)
	a.snapshot = nil
	a.syncRunners()
	a.mu.Unlock()
	if m.Full {
		a.markHasAssignment()
		a.removeUnassigned()
	}
	a.applied.noteAssignment(m)
	if !hasChanges(m) {
		return nil
	}
	select {
	case a.saves <- struct{}{}:
	default:
	}
	a.cfg.Network.Trigger()
	return nil
}

// syncRunners starts a task runner for every new task, and hands every task runner the newest version of its task, or
// nil if the task is no longer assigned. It is called with mu held.
func (a *Agent) syncRunners() {
	var local map[string]*api.Task
	if a.cfg.Standalone != nil {
		local = a.cfg.Standalone.LocalTasks()
	}
	// A task is in both maps while its container joins its first overlay network or leaves its last.
	maps.DeleteFunc(local, func(id string, _ *api.Task) bool { return a.assigned.Tasks[id] != nil })
	for _, tasks := range []map[string]*api.Task{a.assigned.Tasks, local} {
		for id, t := range tasks {
			t = a.withContainerSpec(t)
			if a.runners[id] == nil {
				a.startRunner(newRunner(a, id, t))
			}
			if assignedNow := a.runners[id].set(t); assignedNow {
				a.dirty[id] = true
				a.signal()
			}
		}
	}
	for id, w := range a.runners {
		if a.assigned.Tasks[id] == nil && local[id] == nil {
			w.holdRevision()
			w.set(nil)
		}
	}
}

// startRunner is called with mu held. Once the agent has stopped, it registers the task runner but does not run it.
func (a *Agent) startRunner(w *taskRunner) {
	a.runners[w.id] = w
	if a.ctx.Err() == nil {
		a.wg.Go(func() { w.run(a.ctx) })
	}
}

// AwaitAdopted waits until the agent has checked for every task of an earlier run whether its container still runs, and
// has added those that do to the desired state; or until ctx ends. Before that the node must not compare the kernel
// with the desired state, or it would remove what these tasks use.
func (a *Agent) AwaitAdopted(ctx context.Context) {
	a.awaitEarlier(ctx, func(w *taskRunner) <-chan struct{} { return w.adopted })
}

// AwaitRestored waits until every task of an earlier run is published again or known to have ended, or until ctx ends.
func (a *Agent) AwaitRestored(ctx context.Context) {
	a.awaitEarlier(ctx, func(w *taskRunner) <-chan struct{} { return w.restored })
}

// awaitEarlier waits for a channel of each task runner of an earlier run's task, or until ctx ends.
func (a *Agent) awaitEarlier(ctx context.Context, channel func(*taskRunner) <-chan struct{}) {
	a.mu.Lock()
	earlier := a.earlierRunners
	a.mu.Unlock()
	for _, w := range earlier {
		select {
		case <-channel(w):
		case <-ctx.Done():
			return
		}
	}
}

// dropRunner ends the part of a task runner that has removed its task.
func (a *Agent) dropRunner(id string) {
	a.mu.Lock()
	delete(a.runners, id)
	delete(a.dirty, id)
	a.syncRunners() // the task may have been assigned again meanwhile
	a.mu.Unlock()
}

// HasAssignment reports whether the managers have sent all objects since the daemon started. Until then, Assigned lacks
// the objects that are never stored on disk.
func (a *Agent) HasAssignment() bool {
	select {
	case <-a.hasAssignment:
		return true
	default:
		return false
	}
}

// Assigned returns the node's copy of the cluster's objects. The caller must not change them, nor the maps.
func (a *Agent) Assigned() Assigned { return a.readSnapshot().Assigned }

// Lists returns some of these objects, sorted by id. The lists stay the same until the next assignment, and the caller
// must not change them.
func (a *Agent) Lists() (networks []*api.Network, services []*api.Service, nodes []*api.Node) {
	o := a.readSnapshot()
	return o.networks, o.services, o.nodes
}

// snapshot is what the managers assigned, for everybody who asks until the next assignment.
type snapshot struct {
	Assigned
	networks []*api.Network
	services []*api.Service
	nodes    []*api.Node
}

func (a *Agent) readSnapshot() *snapshot {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.snapshot == nil {
		s := a.assigned.clone()
		a.snapshot = &snapshot{s, List(s.Networks), List(s.Services), List(s.Nodes)}
	}
	return a.snapshot
}

// Task returns the last assigned version of a task, nil if the task is not on this node. One that is on no network of
// the cluster has its address on the node's bridge.
func (a *Agent) Task(taskID string) *api.Task {
	a.mu.Lock()
	w := a.runners[taskID]
	a.mu.Unlock()
	if w == nil {
		return nil
	}
	_, seen := w.current()
	return a.withBridge(seen)
}

// Status returns a task's status on this node, and whether the task is on this node.
func (a *Agent) Status(taskID string) (swarm.TaskStatus, bool) {
	a.mu.Lock()
	w := a.runners[taskID]
	a.mu.Unlock()
	if w == nil {
		return swarm.TaskStatus{}, false
	}
	return w.status(), true
}

// markUnreported marks a task's status as not reported yet, and wakes the reporter.
func (a *Agent) markUnreported(id string) {
	a.mu.Lock()
	a.dirty[id] = true
	a.mu.Unlock()
	a.signal()
	a.cfg.Network.Trigger()
}

// signal wakes the reporter.
func (a *Agent) signal() {
	select {
	case a.wake <- struct{}{}:
	default:
	}
}

// RequestReport asks for a new report of the node soon, for a change outside the agent.
func (a *Agent) RequestReport() { a.signal() }

// Wake is signalled when there is something to report.
func (a *Agent) Wake() <-chan struct{} { return a.wake }

// Unreported returns the statuses that were not reported yet, and counts them as reported. Each is the task's newest
// one, so a later report never contains an earlier state. If the delivery fails, the caller gives them back to
// Requeue.
func (a *Agent) Unreported() []api.TaskReport {
	a.mu.Lock()
	defer a.mu.Unlock()
	out := make([]api.TaskReport, 0, len(a.dirty))
	for id := range a.dirty {
		if w := a.runners[id]; w != nil && !w.isLocal.Load() {
			out = append(out, w.report())
		}
	}
	clear(a.dirty)
	return out
}

// Requeue marks statuses whose delivery failed as not reported yet.
func (a *Agent) Requeue(reports []api.TaskReport) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, r := range reports {
		if a.runners[r.TaskID] != nil {
			a.dirty[r.TaskID] = true
		}
	}
}

// AllReports returns the newest status of every task, for a new session with the managers.
func (a *Agent) AllReports() []api.TaskReport {
	a.mu.Lock()
	runners := make([]*taskRunner, 0, len(a.runners))
	for _, w := range a.runners {
		runners = append(runners, w)
	}
	clear(a.dirty)
	a.mu.Unlock()
	var out []api.TaskReport
	for _, w := range runners {
		if r := w.report(); r.Status.State != "" && !w.isLocal.Load() {
			out = append(out, r)
		}
	}
	return out
}
