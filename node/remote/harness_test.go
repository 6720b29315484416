package remote

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"go.uber.org/goleak"

	"shoal/control/api"
	"shoal/control/api/routes"
	"shoal/control/ca"
	"shoal/control/dockerapi/wire"
	"shoal/control/store"
	"shoal/node/agent"
	"shoal/node/containers"
	"shoal/node/engineapi"
	"shoal/node/peer"
	"shoal/node/runtime"
	"shoal/node/runtime/fake"
	"shoal/node/settings"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// pair is a swarm of a manager, n1 or host-n1, and the node n2, on which the containers run. Between them is the
// connection that nodes have: mutual TLS on a socket.
type pair struct {
	t       *testing.T
	store   *store.Store
	index   uint64
	local   *fake.Runtime // of n1
	runtime *fake.Runtime // of n2
	log     *record       // of n2
	url     string        // of n1's API
	root    *ca.Root
	// role is that of the certificate with which n1 asks, listed whether n2 has it on its list of managers.
	role   swarm.NodeRole
	listed bool
	// missed is set while n1's gossip misses n2.
	missed atomic.Bool
}

// record is a log that a test reads.
type record struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (r *record) Write(p []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.text.Write(p)
}

func (r *record) String() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.text.String()
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func newPair(t *testing.T) *pair {
	p := &pair{t: t, store: store.New(), log: &record{}, root: must(ca.NewRoot(time.Now())),
		role: swarm.NodeRoleManager, listed: true}
	p.runtime = fake.New(fake.Config{Images: []string{"web"}, Run: func(c runtime.Container) fake.Process {
		return fake.Process{Output: c.Args, Echoes: c.OpenStdin}
	}})
	for i, id := range []string{"n1", "n2"} {
		n := &api.Node{Number: uint32(i + 1)}
		n.ID, n.Description.Hostname = id, "host-"+id
		p.commit(api.Create(n))
	}
	service := &api.Service{}
	service.ID, service.Spec.Name = "svc", "web"
	p.commit(api.Create(service))
	peers := p.connect(p.far())
	p.local = fake.New(fake.Config{Images: []string{"web"}})
	near := p.engine(p.local)
	router := wire.NewRouter(slog.New(slog.DiscardHandler))
	near.Mount(router)
	router.Handle(routes.TaskInspect, func(w http.ResponseWriter, _ *http.Request, vars map[string]string) error {
		return wire.WriteJSON(w, http.StatusOK, p.store.View().Task(vars["id"]).Task)
	})
	forwarder := &Forwarder{
		API: router, Find: near.Find, Store: func() *store.Store { return p.store },
		Self:   func() string { return "n1" },
		Missed: func(string) bool { return p.missed.Load() },
		Peers:  func() http.RoundTripper { return peers }, Logger: slog.New(slog.DiscardHandler),
	}
	forwarder.Mount(router)
	server := httptest.NewServer(forwarder)
	t.Cleanup(server.Close)
	t.Cleanup(http.DefaultClient.CloseIdleConnections)
	p.url = server.URL
	return p
}

func (p *pair) commit(ops ...api.Op) {
	p.t.Helper()
	p.index++
	if err := p.store.Commit(p.index, time.Unix(int64(p.index), 0), ops); err != nil {
		p.t.Fatal(err)
	}
}

func (p *pair) engine(rt runtime.Runtime) *engineapi.API {
	events := engineapi.NewEvents()
	return engineapi.New(engineapi.Config{
		Runtime: agent.NewContainers(rt, events.EmitContainer), Events: events,
		Tasks:    func() containers.Tasks { return nil },
		Swarm:    func() swarm.Info { return swarm.Info{} },
		Settings: func() settings.Reloadable { return settings.Reloadable{} },
	})
}

// far is what n2 answers other nodes. Its exec routes are the test's own: they remember nothing but one instance.
func (p *pair) far() http.Handler {
	router := wire.NewRouter(slog.New(slog.DiscardHandler))
	p.engine(p.runtime).Mount(router)
	server := &Server{API: execs1{router}, Node: router, Listed: func(string) bool { return p.listed },
		Logger: slog.New(slog.NewTextHandler(p.log, nil))}
	return server.Handler(http.NotFoundHandler())
}

// execs1 is an API with one exec instance.
type execs1 struct{ next http.Handler }

func (e execs1) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch r.Method + " " + filepath.Base(r.URL.Path) {
	case "POST exec":
		w.WriteHeader(http.StatusCreated)
		_, _ = w.Write([]byte(`{"Id":"e1"}`))
	case "GET json":
		if filepath.Base(filepath.Dir(r.URL.Path)) == "e1" {
			_, _ = w.Write([]byte(`{"ID":"e1","Running":true}`))
			return
		}
		e.next.ServeHTTP(w, r)
	default:
		e.next.ServeHTTP(w, r)
	}
}

// connect serves h as n2 does, and returns n1's client.
func (p *pair) connect(h http.Handler) *peer.Client {
	s := peer.NewServer(h, func(string) error { return nil }, slog.New(slog.DiscardHandler))
	l := must(tls.Listen("tcp", "127.0.0.1:0", ca.MutualServerConfig(p.identity("n2", swarm.NodeRoleWorker),
		peer.Protocol)))
	var done sync.WaitGroup
	done.Go(func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			if conn.(*tls.Conn).Handshake() == nil {
				s.ServeConn(conn.(*tls.Conn))
			}
		}
	})
	c := peer.NewClient(nil, func(ctx context.Context, node, protocol string) (net.Conn, error) {
		if node != "n2" {
			return nil, errors.New("no such node: " + node)
		}
		d := tls.Dialer{Config: ca.MutualClientConfig(p.identity("n1", p.role), protocol)}
		return d.DialContext(ctx, "tcp", l.Addr().String())
	})
	p.t.Cleanup(func() {
		c.Close()
		if err := errors.Join(l.Close(), s.Close()); err != nil {
			p.t.Error(err)
		}
		done.Wait()
	})
	return c
}

func (p *pair) identity(id string, role swarm.NodeRole) *ca.Source {
	csr, key, err := ca.NewRequest()
	if err != nil {
		p.t.Fatal(err)
	}
	cert := must(p.root.Issue(csr, ca.Identity{NodeID: id, Role: role, ClusterID: "c"}, time.Now(), 0))
	return ca.NewSource(must(ca.NewCredentials(key, cert, p.root.CertPEM())))
}

// run starts a container on n2, as the task of a slot of the service web.
func (p *pair) run(task, container string, slot int, c runtime.Container) {
	p.t.Helper()
	t := &api.Task{ServiceName: "web"}
	t.ID, t.ServiceID, t.NodeID, t.Slot = task, "svc", "n2", slot
	t.DesiredState, t.Status.State = swarm.TaskStateRunning, swarm.TaskStateRunning
	t.Status.ContainerStatus = &swarm.ContainerStatus{ContainerID: container}
	p.commit(api.Create(t))
	c.ID, c.Name, c.Image = container, "web."+task, "web"
	c.LogPath = filepath.Join(p.t.TempDir(), "log")
	if err := p.runtime.Create(p.t.Context(), c); err != nil {
		p.t.Fatal(err)
	}
	if _, err := p.runtime.Start(p.t.Context(), container); err != nil {
		p.t.Fatal(err)
	}
}
