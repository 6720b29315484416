package agent_test

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/internal/wait"
	"shoal/node/agent"
	"shoal/node/plan"
	"shoal/node/runtime"
	"shoal/node/runtime/fake"
	"shoal/node/volume"
	"shoal/overlay/endpoint"
	"shoal/test/framework/stall"
)

// journal lists what happened, in order: "start t1", "publish t1 ready", …
type journal struct {
	mu    sync.Mutex
	lines []string
}

func (j *journal) add(format string, args ...any) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.lines = append(j.lines, fmt.Sprintf(format, args...))
}

// Write adds a log record.
func (j *journal) Write(record []byte) (int, error) {
	j.add("%s", record)
	return len(record), nil
}

func (j *journal) all() []string {
	j.mu.Lock()
	defer j.mu.Unlock()
	return slices.Clone(j.lines)
}

type hostFiles struct{}

func (hostFiles) ResolvConf(*api.Task) string { return "nameserver 127.0.0.11\n" }
func (hostFiles) Hosts() string               { return "" }

// network is an agent.Network in memory. A task accepts connections only while it is attached.
type network struct {
	*journal
	mu       sync.Mutex
	attached map[string]bool
	live     map[string]bool
	deaf     map[string]bool // tasks that accept no connection
	closed   []uint16        // ports on which no task accepts connections
	asked    []uint16        // the ports that were checked last
	refuse   error           // the error of Connect
	taken    error           // the error of CheckHostPorts
	stuck    int             // how many more times Disconnect fails
	hold     chan struct{}   // Connect waits for it, unless nil
	unheard  int             // how many clients with unread requests every attached task has
	proxied  map[uint16]int  // the connections of proxies to each port of every attached task
}

func (*network) Trigger() {}

func (n *network) Adopt(t *api.Task) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.attached[t.ID] = true
	return n.refuse
}

func (n *network) Connect(ctx context.Context, t *api.Task) (string, error) {
	n.mu.Lock()
	hold, refuse := n.hold, n.refuse
	n.mu.Unlock()
	if hold != nil {
		select {
		case <-hold:
		case <-ctx.Done():
			n.add("attach %s cut", t.ID)
			return "", ctx.Err()
		}
	}
	if refuse != nil {
		return "", refuse
	}
	n.add("attach %s", t.ID)
	n.mu.Lock()
	defer n.mu.Unlock()
	n.attached[t.ID] = true
	return "/run/ns/task-" + t.ID, nil
}

func (n *network) AwaitLAN(context.Context, *api.Task, func(string)) error {
	return fmt.Errorf("the fake network has no LAN")
}

func (n *network) CheckHostPorts(*api.Task) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.taken
}

func (n *network) SetLive(id string, live bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.attached[id] {
		n.live[id] = live
	}
}

func (n *network) Disconnect(_ context.Context, id string) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.stuck > 0 {
		n.stuck--
		return fmt.Errorf("namespace of task %s is busy", id)
	}
	if n.attached[id] {
		n.add("detach %s", id)
	}
	delete(n.attached, id)
	delete(n.live, id)
	return nil
}

func (n *network) Sync(context.Context) error { return nil }

func (n *network) Accepts(_ context.Context, t *api.Task, ports []uint16) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.asked = ports
	return n.attached[t.ID] && !n.deaf[t.ID] &&
		!slices.ContainsFunc(ports, func(p uint16) bool { return slices.Contains(n.closed, p) })
}

func (n *network) UnreadConnections(id string) (int, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if !n.attached[id] {
		return 0, fmt.Errorf("task %s has no namespace", id)
	}
	n.add("look for the unheard of %s", id)
	return n.unheard, nil
}

func (n *network) ProxiedConnections(id string, ports []uint16) (int, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if !n.attached[id] {
		return 0, fmt.Errorf("task %s has no namespace", id)
	}
	n.add("count the proxied connections of %s", id)
	open := 0
	for _, port := range ports {
		open += n.proxied[port]
	}
	return open, nil
}

func (n *network) set(change func(*network)) {
	n.mu.Lock()
	defer n.mu.Unlock()
	change(n)
}

// endpoints is an agent.Endpoints in memory.
type endpoints struct {
	*journal
	mu      sync.Mutex
	records map[string]endpoint.Value
	slow    chan struct{} // AwaitWithdrawn waits for it, unless nil
	held    chan struct{} // AwaitAnnounced waits for it, unless nil
	// maxWait is how much time the last AwaitApplied had.
	maxWait time.Duration
}

func (e *endpoints) Publish(id string, v endpoint.Value) {
	e.add("publish %s %s", id, v.State)
	e.mu.Lock()
	defer e.mu.Unlock()
	e.records[id] = v
}

func (e *endpoints) Withdraw(id string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if _, there := e.records[id]; there {
		e.add("withdraw %s", id)
	}
	delete(e.records, id)
}

func (e *endpoints) AwaitAnnounced(ctx context.Context) {
	e.mu.Lock()
	held := e.held
	e.mu.Unlock()
	if held != nil {
		select {
		case <-held:
			e.add("opened")
		case <-ctx.Done():
		}
	}
}

func (e *endpoints) AwaitApplied(ctx context.Context, id string) []string {
	if end, ok := ctx.Deadline(); ok {
		e.mu.Lock()
		e.maxWait = time.Until(end)
		e.mu.Unlock()
	}
	e.add("settle %s", id)
	return nil
}

func (*endpoints) Starting([]string) bool { return false }

func (e *endpoints) AwaitWithdrawn(ctx context.Context) []string {
	e.mu.Lock()
	slow := e.slow
	e.mu.Unlock()
	if slow != nil {
		select {
		case <-slow:
		case <-ctx.Done():
			return []string{"n2"}
		}
	}
	e.add("settled")
	return nil
}

func (e *endpoints) record(id string) (endpoint.Value, bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	v, ok := e.records[id]
	return v, ok
}

// noted is the fake runtime, with a journal of its calls.
type noted struct {
	*fake.Runtime
	*journal
	names map[string]string         // task ids by container id
	files map[string][]runtime.File // of the newest container of each task
	mu    sync.Mutex
	down  error           // the error of Get
	hangs map[string]bool // tasks whose start does not end
	// starting is how long the programs of health checks take to start. It must not change while tasks run.
	starting time.Duration
	// started is called with each container that has just started, unless it is nil.
	started func(id string)
	faults
}

func (r *noted) Create(ctx context.Context, c runtime.Container) error {
	if err := r.interrupt("create"); err != nil {
		return err
	}
	r.mu.Lock()
	r.names[c.ID] = c.Labels["com.docker.swarm.task.id"]
	r.files[r.names[c.ID]] = c.Files
	r.mu.Unlock()
	err := r.Runtime.Create(ctx, c)
	if err == nil {
		r.add("create %s", r.name(c.ID))
	}
	return err
}

func (r *noted) name(id string) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.names[id]
}

func (r *noted) Start(ctx context.Context, id string) (int, error) {
	if err := r.interrupt("start"); err != nil {
		return 0, err
	}
	name := r.name(id)
	r.add("start %s", name)
	r.mu.Lock()
	hangs := r.hangs[name]
	r.mu.Unlock()
	if hangs {
		<-ctx.Done()
		return 0, ctx.Err()
	}
	pid, err := r.Runtime.Start(ctx, id)
	if err == nil && r.started != nil {
		r.started(id)
	}
	return pid, err
}

func (r *noted) StartProcess(ctx context.Context, id string, p runtime.Process) (runtime.Program, error) {
	if err := wait.Sleep(ctx, r.starting); err != nil {
		return nil, err
	}
	return r.Runtime.StartProcess(ctx, id, p)
}

func (r *noted) Stop(ctx context.Context, id, signal string, grace time.Duration) error {
	if st, err := r.Runtime.Get(ctx, id); err == nil && st.State == runtime.Running {
		r.add("stop %s", r.name(id))
	}
	return r.Runtime.Stop(ctx, id, signal, grace)
}

func (r *noted) Get(ctx context.Context, id string) (runtime.Status, error) {
	r.mu.Lock()
	down := r.down
	r.mu.Unlock()
	if down != nil {
		return runtime.Status{}, down
	}
	return r.Runtime.Get(ctx, id)
}

func (r *noted) fail(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.down = err
}

func (r *noted) Remove(ctx context.Context, id string) error {
	if _, err := r.Runtime.Get(ctx, id); err == nil {
		r.add("remove %s", r.name(id))
	}
	return r.Runtime.Remove(ctx, id)
}

// node is one node: its current agent, and everything that outlives an agent.
type node struct {
	logs           journal
	noBridgeFilter bool
	activator      agent.Activator

	t *testing.T
	journal
	dir        string
	runtime    *noted
	network    *network
	table      *endpoints
	agent      *agent.Agent
	volumes    *volume.Store
	containers *agent.Containers // of the current agent
	end        func()
	revision   uint64
	scale      float64       // Config.Scale of the agents that boot starts
	ttl        time.Duration // Config.NameTTL, likewise
	ill        atomic.Bool   // health checks fail
	hang       atomic.Bool   // health checks do not end
	held       chan struct{} // endpoints.held, likewise
	// alone has the standalone containers.
	alone standalone

	mu     sync.Mutex
	states map[string][]swarm.TaskState // every state that was reported
}

// program returns what a container does, by the name of its image.
func program(c runtime.Container) fake.Process {
	switch {
	case strings.Contains(c.Image, "done"):
		return fake.Process{Exits: true}
	case strings.Contains(c.Image, "greedy"):
		return fake.Process{Exits: true, Exit: 137, OOMKilled: true}
	case strings.Contains(c.Image, "broken"):
		return fake.Process{Exits: true, Exit: 3, Output: []string{"no such table"}}
	case strings.Contains(c.Image, "stubborn"):
		return stubborn
	case strings.Contains(c.Image, "odd"):
		return fake.Process{StartError: fmt.Errorf("exec: \"/program\": permission denied")}
	}
	return fake.Process{}
}

func newNode(t *testing.T) *node {
	n := &node{t: t, dir: t.TempDir(), states: map[string][]swarm.TaskState{}}
	n.network = &network{
		journal:  &n.journal,
		attached: map[string]bool{},
		live:     map[string]bool{},
		deaf:     map[string]bool{},
	}
	n.runtime = &noted{journal: &n.journal, names: map[string]string{},
		files: map[string][]runtime.File{}, Runtime: fake.New(fake.Config{
			Images:   []string{"web", "done", "broken", "greedy", "odd", "checked", "stubborn"},
			Registry: []string{"private", "private:v2"},
			Users:    map[string]string{"anna": "secret"}, Run: func(c runtime.Container) fake.Process {
				p := program(c)
				p.Exec = func([]string) fake.ExecResult {
					if n.hang.Load() || !n.ill.Load() {
						return fake.ExecResult{Hangs: n.hang.Load()}
					}
					return fake.ExecResult{Exit: 1, Output: "connecting\nno database\n"}
				}
				return p
			},
		})}
	n.runtime.AddImage("exposed", "80/tcp")
	n.runtime.AddImage("exposes-two", "80/tcp", "443/tcp")
	n.boot()
	t.Cleanup(func() { n.halt() })
	return n
}

// boot starts an agent with the state that an earlier one left.
func (n *node) boot() {
	n.t.Helper()
	n.table = &endpoints{journal: &n.journal, records: map[string]endpoint.Value{}, held: n.held}
	volumes, err := volume.Open(volume.Config{
		Dir: filepath.Join(n.dir, "volumes"), Kernel: &volume.Machine{}, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		n.t.Fatal(err)
	}
	n.volumes = volumes
	n.containers = agent.NewContainers(n.runtime, func(action events.Action, id string, attributes map[string]string) {
		n.add("event %s %s %s", n.runtime.name(id), action, attributes["exitCode"]+attributes["signal"])
	})
	a, err := agent.New(agent.Config{
		Activator: n.activator,
		Self:      plan.Self{ID: "n1", VTEP: netip.MustParseAddr("192.0.2.1"), NoBridgeFilter: n.noBridgeFilter},
		Hostname:  "host1", Dir: n.dir,
		Volumes: volumes, ClusterVolumes: &disks{journal: &n.journal},
		Runtime: n.containers, Network: n.network, Endpoints: n.table,
		HostFiles: hostFiles{}, Logger: slog.New(slog.NewTextHandler(&n.logs, nil)), Scale: n.scale, NameTTL: n.ttl,
		Standalone: &n.alone,
		EmitNetwork: func(action events.Action, _ string, attributes map[string]string) {
			n.add("network %s %s %s", attributes["name"], action, attributes["type"])
		},
	})
	if err != nil {
		n.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	started, done := make(chan struct{}), make(chan struct{})
	go func() { defer close(done); a.Run(ctx, started) }()
	<-started
	reporting := make(chan struct{})
	go func() { defer close(reporting); n.report(ctx, a) }()
	n.agent = a
	n.end = sync.OnceFunc(func() {
		cancel()
		<-done
		<-reporting
	})
}

// report records every state that the agent reports.
func (n *node) report(ctx context.Context, a *agent.Agent) {
	n.note(a.AllReports())
	for {
		select {
		case <-a.Wake():
			n.note(a.Unreported())
		case <-ctx.Done():
			n.note(a.Unreported())
			return
		}
	}
}

func (n *node) note(reports []api.TaskReport) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, r := range reports {
		if list := n.states[r.TaskID]; len(list) == 0 || list[len(list)-1] != r.Status.State {
			n.states[r.TaskID] = append(list, r.Status.State)
		}
	}
}

func (n *node) reported(id string) []swarm.TaskState {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Clone(n.states[id])
}

// halt stops the agent. Tasks keep running.
func (n *node) halt() { n.end() }

func (n *node) restart() {
	n.t.Helper()
	n.halt()
	n.boot()
}

// assign assigns tasks to the node, in addition to those it has, or instead of them if full is true.
func (n *node) assign(full bool, tasks ...*api.Task) {
	n.t.Helper()
	var objects []api.Object
	for _, task := range tasks {
		objects = append(objects, task)
	}
	n.assignAll(full, objects...)
}

func (n *node) assignAll(full bool, objects ...api.Object) {
	n.t.Helper()
	n.revision++
	m := api.Assignment{Full: full, Revision: n.revision}
	for _, o := range objects {
		m.Ops = append(m.Ops, api.Op{Action: api.ActionUpdate, Object: o})
	}
	if err := n.agent.Apply(m); err != nil {
		n.t.Fatal(err)
	}
}

func (n *node) unassign(task *api.Task) {
	n.t.Helper()
	n.revision++
	m := api.Assignment{Revision: n.revision, Ops: []api.Op{{Action: api.ActionDelete, Object: task}}}
	if err := n.agent.Apply(m); err != nil {
		n.t.Fatal(err)
	}
}

// until waits for a condition.
func (n *node) until(what string, cond func() bool) {
	n.t.Helper()
	for timeout := stall.After(10 * time.Second); !cond(); time.Sleep(time.Millisecond) {
		if timeout.Expired() {
			n.t.Fatalf("waited in vain for: %s\n%s", what, strings.Join(n.all(), "\n"))
		}
	}
}

func (n *node) untilState(id string, s swarm.TaskState) swarm.TaskStatus {
	n.t.Helper()
	n.until(fmt.Sprintf("task %s is %s", id, s), func() bool { st, _ := n.agent.Status(id); return st.State == s })
	st, _ := n.agent.Status(id)
	return st
}

// expectCause checks the cause in the report of the only task.
func (n *node) expectCause(want api.ProblemCode) {
	n.t.Helper()
	if got := n.agent.AllReports(); len(got) != 1 || got[0].Cause != want {
		n.t.Errorf("reports %+v, want the cause %q", got, want)
	}
}

func (n *node) untilGone(id string) {
	n.t.Helper()
	n.until("task "+id+" is gone", func() bool { _, here := n.agent.Status(id); return !here })
	if _, err := os.Stat(filepath.Join(n.dir, "tasks", id)); !os.IsNotExist(err) {
		n.t.Errorf("the directory of task %s is still there: %v", id, err)
	}
	if _, err := n.runtime.Get(context.Background(), api.ContainerID(id)); err == nil {
		n.t.Errorf("the container of task %s is still there", id)
	}
}

// inOrder fails the test unless the journal has the lines in that order.
func (n *node) inOrder(lines ...string) {
	n.t.Helper()
	all, at := n.all(), 0
	for _, line := range lines {
		i := slices.Index(all[at:], line)
		if i < 0 {
			n.t.Fatalf("%q did not happen in its place of\n%s", line, strings.Join(all, "\n"))
		}
		at += i + 1
	}
}

func (n *node) count(line string) (times int) {
	for _, l := range n.all() {
		if l == line {
			times++
		}
	}
	return times
}

// task returns a task that runs the image.
func task(id, image string, desired swarm.TaskState) *api.Task {
	t := &api.Task{ServiceName: "web"}
	t.ID, t.ServiceID, t.NodeID, t.Slot, t.DesiredState = id, "svc", "n1", 1, desired
	grace := time.Second
	t.Spec.ContainerSpec = &swarm.ContainerSpec{Image: image, StopGracePeriod: &grace}
	t.Ports = []swarm.PortConfig{{Protocol: "tcp", TargetPort: 80, PublishedPort: 8080}}
	a := swarm.NetworkAttachment{Addresses: []netip.Prefix{netip.MustParsePrefix("10.0.1.3/24")}}
	a.Network.ID, a.Network.Spec.Name = "net", "front"
	t.NetworksAttachments = []swarm.NetworkAttachment{a}
	return t
}

func withDesired(t *api.Task, desired swarm.TaskState) *api.Task {
	out := *t
	out.DesiredState = desired
	return &out
}
