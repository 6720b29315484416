package dispatch

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/ca"
	"shoal/control/rpc"
)

// fakeAgent is a Source whose reports the test sets.
type fakeAgent struct {
	mu       sync.Mutex
	all, new map[string]swarm.TaskStatus
	wake     chan struct{}
}

func newFakeAgent() *fakeAgent {
	return &fakeAgent{all: map[string]swarm.TaskStatus{}, new: map[string]swarm.TaskStatus{},
		wake: make(chan struct{}, 1)}
}

func (a *fakeAgent) set(task string, state swarm.TaskState) {
	a.mu.Lock()
	a.all[task] = swarm.TaskStatus{State: state}
	a.new[task] = a.all[task]
	a.mu.Unlock()
	select {
	case a.wake <- struct{}{}:
	default:
	}
}

func (a *fakeAgent) Node() api.NodeReport                 { return *described() }
func (a *fakeAgent) AppliedRevision() api.AppliedRevision { return api.AppliedRevision{} }
func (a *fakeAgent) Wake() <-chan struct{}                { return a.wake }

func (a *fakeAgent) list(m map[string]swarm.TaskStatus) []api.TaskReport {
	a.mu.Lock()
	defer a.mu.Unlock()
	var out []api.TaskReport
	for id, status := range m {
		out = append(out, api.TaskReport{TaskID: id, Status: status})
	}
	clear(a.new)
	return out
}

func (a *fakeAgent) All() []api.TaskReport        { return a.list(a.all) }
func (a *fakeAgent) Unreported() []api.TaskReport { return a.list(a.new) }

func (a *fakeAgent) Requeue(reports []api.TaskReport) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, r := range reports {
		if _, newer := a.new[r.TaskID]; !newer {
			a.new[r.TaskID] = r.Status
		}
	}
}

func source(root *ca.Root, node string, role swarm.NodeRole) *ca.Source {
	csr, key, err := ca.NewRequest()
	if err != nil {
		panic(err)
	}
	cert, err := root.Issue(csr, ca.Identity{NodeID: node, Role: role, ClusterID: "cluster"}, time.Now(), 0)
	if err != nil {
		panic(err)
	}
	c, err := ca.NewCredentials(key, cert, root.CertPEM())
	if err != nil {
		panic(err)
	}
	return ca.NewSource(c)
}

// port serves a dispatcher on loopback.
func port(t *testing.T, d *Dispatcher, src *ca.Source) string {
	return portWith(t, d, src, d.AcceptHeartbeats)
}

func portWith(t *testing.T, d *Dispatcher, src *ca.Source, heartbeats func(string) rpc.HeartbeatReceiver) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	mux := rpc.NewMux(nil)
	d.Register(mux)
	s := rpc.New(rpc.Config{Listener: l, Advertise: l.Addr().String(), Source: src, Handler: mux,
		Heartbeats: heartbeats})
	t.Cleanup(func() { s.Close() })
	return l.Addr().String()
}

// Two managers share a store. When the leadership moves, the node must follow.
func TestClientFollowsTheLeader(t *testing.T) {
	root, err := ca.NewRoot(time.Now())
	if err != nil {
		t.Fatal(err)
	}
	f := newFixture()
	f.Dispatcher.cfg.Heartbeat = 0 // the default
	found(f)
	f.must(api.Create(aService("s", 0)), api.Create(aTask("t1", "s", "n1")))
	other := &fixture{store: f.store, Dispatcher: New(f.Dispatcher.cfg)}
	addr1 := port(t, f.Dispatcher, source(root, "m1", swarm.NodeRoleManager))
	addr2 := port(t, other.Dispatcher, source(root, "m2", swarm.NodeRoleManager))
	f.Dispatcher.cfg.Leader = func() string { return addr2 }
	other.Dispatcher.cfg.Leader = func() string { return addr1 }
	stop := f.lead(t)

	agent, r := newFakeAgent(), &replica{}
	taken := make(chan api.Assignment, 100)
	client := &Client{
		RPC:      rpc.NewClient(source(root, "n1", swarm.NodeRoleWorker), nil),
		NodeID:   "n1",
		Managers: func() []string { return []string{addr2} },
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() {
		done <- client.Run(ctx, func(m api.Assignment) error {
			if m.Full {
				r.mu.Lock()
				r.messages = 0
				r.mu.Unlock()
			}
			taken <- m
			return r.apply(m)
		}, agent)
	}()
	defer func() {
		cancel()
		if err := <-done; !errors.Is(err, context.Canceled) {
			t.Error(err)
		}
		client.RPC.Close()
	}()
	first := <-taken
	if !first.Full || first.Heartbeat != time.Second {
		t.Errorf("first message: Full %v, heartbeat %s", first.Full, first.Heartbeat)
	}
	waitFor(t, func() bool { return state(f, "n1") == swarm.NodeStateReady })
	agent.set("t1", swarm.TaskStatePreparing)
	waitFor(t, func() bool { return f.store.View().Task("t1").Status.State == swarm.TaskStatePreparing })
	f.must(api.Create(aTask("t2", "s", "n1")))
	waitFor(t, func() bool { return r.get(api.KindTask, "t2") != nil })

	stop() // there is no leader for a moment
	agent.set("t1", swarm.TaskStateRunning)
	other.lead(t)
	waitFor(t, func() bool { return f.store.View().Task("t1").Status.State == swarm.TaskStateRunning })
	f.must(api.Create(aTask("t3", "s", "n1")))
	waitFor(t, func() bool { return r.get(api.KindTask, "t3") != nil })
	if len(r.errors) > 0 {
		t.Error(r.errors)
	}
}

// TestHeartbeatsPassWork checks that a node still counts as alive, in the same session, while the leader cannot
// commit and therefore answers no report. The statuses must arrive when it can commit again.
func TestHeartbeatsPassWork(t *testing.T) {
	root, err := ca.NewRoot(time.Now())
	if err != nil {
		t.Fatal(err)
	}
	f := newFixture()
	found(f)
	f.must(api.Create(aService("s", 0)), api.Create(aTask("t1", "s", "n1")))
	f.Dispatcher.cfg.Heartbeat = 50 * time.Millisecond
	var stuck sync.RWMutex
	propose := f.Dispatcher.cfg.Propose
	f.Dispatcher.cfg.Propose = func(ctx context.Context, ops []api.Op) error {
		stuck.RLock()
		defer stuck.RUnlock()
		return propose(ctx, ops)
	}
	addr := port(t, f.Dispatcher, source(root, "m1", swarm.NodeRoleManager))
	f.lead(t)
	client := &Client{
		RPC:      rpc.NewClient(source(root, "n1", swarm.NodeRoleWorker), nil),
		NodeID:   "n1",
		Managers: func() []string { return []string{addr} },
	}
	defer client.RPC.Close()
	ctx, cancel := context.WithCancel(t.Context())
	agent, sessions, done := newFakeAgent(), make(chan struct{}, 100), make(chan struct{})
	go func() {
		defer close(done)
		_ = client.Run(ctx, func(m api.Assignment) error { // it ends with ctx
			if m.Full {
				sessions <- struct{}{}
			}
			return nil
		}, agent)
	}()
	defer func() { cancel(); <-done }()
	waitFor(t, func() bool { return state(f, "n1") == swarm.NodeStateReady })
	stuck.Lock()
	agent.set("t1", swarm.TaskStateRunning)
	term, _ := f.currentLeadership()
	for range 10 {
		now := time.Now()
		waitFor(t, func() bool { // another heartbeat
			term.heartbeats.mu.Lock()
			defer term.heartbeats.mu.Unlock()
			return term.heartbeats.deadlines["n1"].After(now.Add(missedMax * 50 * time.Millisecond))
		})
	}
	if running := f.store.View().Task("t1").Status.State == swarm.TaskStateRunning; running || len(sessions) != 1 {
		t.Errorf("committed %v, %d sessions", running, len(sessions))
	}
	stuck.Unlock()
	waitFor(t, func() bool { return f.store.View().Task("t1").Status.State == swarm.TaskStateRunning })
}

// TestAttachWithoutLeader: a user who starts a container while no manager leads is told so in time, by this node if it
// knows the reason.
func TestAttachWithoutLeader(t *testing.T) {
	t.Parallel()
	root, err := ca.NewRoot(time.Now())
	if err != nil {
		t.Fatal(err)
	}
	addr := port(t, newFixture().Dispatcher, source(root, "m1", swarm.NodeRoleManager))
	client := &Client{
		RPC: rpc.NewClient(source(root, "n1", swarm.NodeRoleWorker), nil), NodeID: "n1",
		Managers: func() []string { return []string{addr} },
	}
	defer client.RPC.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 4*leaderTimeout)
	defer cancel()
	if _, err := client.Attach(ctx, ask("", "host")); api.KindOf(err) != api.Unavailable ||
		!strings.Contains(err.Error(), "could not reach the leader through any manager") || ctx.Err() != nil {
		t.Errorf("a worker says %v", err)
	}
	client.WhyNoLeader = func(context.Context) error { return api.Errorf(api.Unavailable, "the cluster has no quorum") }
	if _, err := client.Attach(ctx, ask("", "host")); err == nil || err.Error() != "the cluster has no quorum" ||
		ctx.Err() != nil {
		t.Errorf("a manager says %v", err)
	}
	client.WhyNoLeader = func(context.Context) error {
		t.Error("a search that its caller has ended looks for the reason")
		return nil
	}
	ended, end := context.WithCancel(ctx)
	end()
	if _, err := client.Attach(ended, ask("", "host")); !errors.Is(err, context.Canceled) {
		t.Errorf("ended by the caller: %v", err)
	}
}

// TestClientAbandons checks that Abandon ends the session with the named manager at once, and no other session, and
// that the client then opens a new one. If the named manager is healthy, the client must call it again before that
// manager declares the node down.
func TestClientAbandons(t *testing.T) {
	root, err := ca.NewRoot(time.Now())
	if err != nil {
		t.Fatal(err)
	}
	f := newFixture()
	found(f)
	addr := port(t, f.Dispatcher, source(root, "m1", swarm.NodeRoleManager))
	f.lead(t)
	client := &Client{
		RPC:      rpc.NewClient(source(root, "n1", swarm.NodeRoleWorker), nil),
		NodeID:   "n1",
		Managers: func() []string { return []string{addr} },
	}
	defer client.RPC.Close()
	ctx, cancel := context.WithCancel(t.Context())
	whole, done := make(chan struct{}, 10), make(chan struct{})
	go func() {
		defer close(done)
		_ = client.Run(ctx, func(m api.Assignment) error { // it ends with ctx
			if m.Full {
				whole <- struct{}{}
			}
			return nil
		}, newFakeAgent())
	}()
	defer func() { cancel(); <-done }()
	client.Abandon("") // there may be no session yet
	<-whole
	waitFor(t, func() bool { return state(f, "n1") == swarm.NodeStateReady })
	client.Abandon("192.0.2.1:2377")
	select {
	case <-whole:
		t.Fatal("a session ended for another manager's sake")
	case <-time.After(300 * time.Millisecond):
	}
	client.Abandon(addr)
	select {
	case <-whole:
	case <-time.After(2 * time.Second):
		t.Error("no new session in time")
	}
	if s := state(f, "n1"); s != swarm.NodeStateReady {
		t.Errorf("the node is %s", s)
	}
}
