package limits

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/bootstrap"
	"shoal/control/ca"
	"shoal/control/dispatch"
	"shoal/control/dockerapi"
	"shoal/control/dockerapi/wire"
	"shoal/control/fsm"
	"shoal/control/leader"
	"shoal/control/store"
)

// testManager is a manager without disk and network: its log entries are encoded and decoded
// as Raft's are. The founder is its only node.
type testManager struct {
	testing.TB
	store   *store.Store
	machine *fsm.FSM
	router  *wire.Router
	nodeID  string

	mu sync.Mutex
	// largest is the size of the largest log entry.
	largest int
}

func newTestManager(t testing.TB) *testManager {
	m := &testManager{TB: t, store: store.New()}
	m.machine = fsm.New(m.store)
	m.found()
	log := slog.New(slog.NewTextHandler(io.Discard, nil))
	m.router = wire.NewRouter(log)
	dockerapi.New(dockerapi.Config{
		Store: func() *store.Store { return m.store }, Proposer: m, Lifecycle: m,
	}).Mount(m.router)
	d := dispatch.New(dispatch.Config{Store: m.store, Propose: m.Propose, Heartbeat: time.Minute, Logger: log})
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() {
		err := leader.Run(
			ctx,
			leader.Config{Store: m.store, Logger: log,
				Propose: func(_ context.Context, now time.Time, ops []api.Op) error {
					return m.commit(now, ops)
				}},
		)
		if ctx.Err() == nil {
			t.Errorf("the planners ended: %v", err)
		}
	})
	wg.Go(func() { _ = d.Run(ctx) })
	wg.Go(func() { m.obey(ctx, d) })
	t.Cleanup(func() { cancel(); wg.Wait() })
	return m
}

func (m *testManager) found() {
	root, err := ca.NewRoot(time.Now())
	if err != nil {
		m.Fatal(err)
	}
	key, err := root.KeyPEM()
	if err != nil {
		m.Fatal(err)
	}
	m.nodeID = api.NewID()
	ops, err := bootstrap.InitialOps(swarm.InitRequest{}, bootstrap.Params{
		ClusterID: api.NewID(), NodeID: m.nodeID, IngressID: api.NewID(), RootCertPEM: root.CertPEM(), RootKeyPEM: key,
		GossipKey: bytes.Repeat([]byte{1}, 32),
		Report: api.NodeReport{
			Addr:         "192.0.2.1",
			DataPathAddr: "192.0.2.1",
			RaftAddr:     "192.0.2.1:2377",
			Description: swarm.NodeDescription{
				Hostname: "h1", Resources: swarm.Resources{NanoCPUs: 64e9, MemoryBytes: 64 << 30},
			},
		},
	})
	if err == nil {
		err = m.commit(time.Now(), ops)
	}
	if err != nil {
		m.Fatal(err)
	}
}

// Info implements dockerapi.Lifecycle; its other methods are not asked for.
func (m *testManager) Info() swarm.Info {
	return swarm.Info{NodeID: m.nodeID, LocalNodeState: swarm.LocalNodeStateActive, ControlAvailable: true}
}

func (m *testManager) Init(context.Context, swarm.InitRequest) (string, error) { panic("no init") }
func (m *testManager) Join(context.Context, swarm.JoinRequest) error           { panic("no join") }
func (m *testManager) Leave(context.Context, bool) error                       { panic("no leave") }
func (m *testManager) Unlock(context.Context, string) error                    { panic("no unlock") }
func (m *testManager) TryExternalCA(context.Context, string, []byte) error     { panic("no external CA") }

// Propose implements dockerapi.Proposer.
func (m *testManager) Propose(_ context.Context, ops []api.Op) error {
	return m.commit(time.Now(), ops)
}

func (m *testManager) commit(now time.Time, ops []api.Op) error {
	entry, err := fsm.Encode(fsm.Command{Now: now, Ops: ops})
	if err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.largest = max(m.largest, len(entry))
	if refused, ok := m.machine.Apply(&raft.Log{Index: m.store.View().Index() + 1, Data: entry}).(error); ok {
		return refused
	}
	return nil
}

// obey is the node: it takes every task to the state that is asked for.
func (m *testManager) obey(ctx context.Context, d *dispatch.Dispatcher) {
	for ctx.Err() == nil {
		_ = d.Session(ctx, m.nodeID, func(a api.Assignment) error {
			report := api.Report{NodeID: m.nodeID, AppliedRevision: api.AppliedRevision{Complete: a.Revision}}
			for _, op := range a.Ops {
				task, ok := op.Object.(*api.Task)
				if !ok || op.Action == api.ActionDelete {
					continue
				}
				status := swarm.TaskStatus{Timestamp: time.Now(), State: swarm.TaskStateRunning}
				if !task.ShouldRun() {
					status.State = swarm.TaskStateShutdown
				}
				report.Tasks = append(report.Tasks, api.TaskReport{TaskID: task.ID, Status: status})
			}
			return d.Report(ctx, m.nodeID, report)
		})
		time.Sleep(time.Millisecond) // not leading yet
	}
}

// do makes a request of the API.
func (m *testManager) do(method, path string, body any) (int, string) {
	var raw bytes.Buffer
	out := json.NewEncoder(&raw)
	out.SetEscapeHTML(false) // three million "<" are to come through
	if err := out.Encode(body); err != nil {
		m.Fatalf("%s %s: %v", method, path, err)
	}
	r := httptest.NewRequest(method, path, &raw)
	r.Header.Set("Content-Type", "application/json")
	w := httptest.NewRecorder()
	m.router.ServeHTTP(w, r)
	return w.Code, w.Body.String()
}

// must makes a request that may not be refused.
func (m *testManager) must(method, path string, body any) {
	m.Helper()
	if code, answer := m.do(method, path, body); code >= http.StatusBadRequest {
		m.Errorf("%s %s: %d %.300s", method, path, code, answer)
	}
}

// await returns when the condition holds, which it must within a minute.
func (m *testManager) await(what string, holds func(v *store.View) bool) {
	m.Helper()
	limit := time.After(time.Minute)
	for {
		changed := m.store.Changed()
		if holds(m.store.View()) {
			return
		}
		select {
		case <-changed:
		case <-limit:
			m.Fatalf("not within a minute: %s", what)
		}
	}
}

// restores checks that a manager that starts from a snapshot of the state holds the same.
func (m *testManager) restores() {
	m.Helper()
	var snapshot bytes.Buffer
	if err := m.store.View().Save(&snapshot); err != nil {
		m.Fatal(err)
	}
	if err := store.New().Restore(&snapshot); err != nil {
		m.Errorf("the state cannot be restored: %v", err)
	}
}
