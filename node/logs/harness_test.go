package logs

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"go.uber.org/goleak"

	"shoal/control/api"
	"shoal/control/api/routes"
	"shoal/control/dockerapi/wire"
	"shoal/control/store"
	"shoal/node/runtime"
	"shoal/node/runtime/logfile"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// swarmOf is a swarm of nodes whose tasks write logs. The first node is the manager that is asked.
type swarmOf struct {
	t     *testing.T
	store *store.Store
	index uint64
	dir   string

	mu         sync.Mutex
	containers map[string][]runtime.Status // by node
	away       map[string]bool
}

func newSwarm(t *testing.T, nodes ...string) *swarmOf {
	s := &swarmOf{t: t, store: store.New(), dir: t.TempDir(), containers: map[string][]runtime.Status{},
		away: map[string]bool{}}
	cluster := &api.Cluster{}
	cluster.ID = "c"
	cluster.Spec.Name = "default"
	s.commit(api.Create(cluster))
	for i, id := range nodes {
		n := &api.Node{Number: uint32(i + 1)}
		n.ID, n.Description.Hostname = id, "host-"+id
		s.commit(api.Create(n))
	}
	service := &api.Service{}
	service.ID, service.Spec.Name = "svc", "web"
	service.Spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: "web"}
	s.commit(api.Create(service))
	return s
}

func (s *swarmOf) commit(ops ...api.Op) {
	s.t.Helper()
	s.index++
	if err := s.store.Commit(s.index, time.Unix(int64(s.index), 0), ops); err != nil {
		s.t.Fatal(err)
	}
}

// run starts a task on a node.
func (s *swarmOf) run(id, node string) {
	t := &api.Task{ServiceName: "web"}
	t.ID, t.ServiceID, t.NodeID = id, "svc", node
	t.DesiredState, t.Status.State = swarm.TaskStateRunning, swarm.TaskStateRunning
	s.commit(api.Create(t))
	s.mu.Lock()
	defer s.mu.Unlock()
	s.containers[node] = append(s.containers[node], runtime.Status{
		ID: "container-" + id, State: runtime.Running, LogPath: filepath.Join(s.dir, id),
		Labels: map[string]string{runtime.LabelTask: id, runtime.LabelServiceID: "svc"},
	})
}

// end ends a task.
func (s *swarmOf) end(id string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, list := range s.containers {
		for i := range list {
			if list[i].Labels[runtime.LabelTask] == id {
				list[i].State = runtime.Exited
			}
		}
	}
}

// print has a task write a line at a time, in seconds since 1970.
func (s *swarmOf) print(id string, at int64, text string) {
	s.t.Helper()
	w, err := logfile.Open(filepath.Join(s.dir, id), logfile.MaxSize, logfile.MaxFiles)
	if err != nil {
		s.t.Fatal(err)
	}
	defer w.Close()
	stream := "stdout"
	if strings.HasPrefix(text, "!") {
		stream = stderr
	}
	if err := w.Write(logfile.Entry{Log: text + "\n", Stream: stream, Time: time.Unix(at, 0).UTC()}); err != nil {
		s.t.Fatal(err)
	}
}

func (s *swarmOf) setAway(node string, away bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.away[node] = away
}

// node returns the half of a node.
func (s *swarmOf) node(id string) *Node {
	return &Node{Logger: slog.New(slog.DiscardHandler), Containers: func(context.Context) ([]runtime.Status, error) {
		s.mu.Lock()
		defer s.mu.Unlock()
		return append([]runtime.Status{}, s.containers[id]...), nil
	}}
}

// Session implements Peers. It sends what the route of the node answers.
func (s *swarmOf) Session(ctx context.Context, node, path string, q url.Values) (io.ReadCloser, error) {
	s.mu.Lock()
	away := s.away[node]
	s.mu.Unlock()
	if away || path != pathLogs {
		return nil, api.Errorf(api.Unavailable, "node %s cannot be asked: not alive", node)
	}
	r := httptest.NewRequestWithContext(ctx, http.MethodGet, path+"?"+q.Encode(), nil)
	o, err := ParseOptions(r)
	if err != nil {
		return nil, err
	}
	out, in := io.Pipe()
	sel := Selection{r.URL.Query().Get("service"), r.URL.Query().Get("task")}
	go func() { in.CloseWithError(s.node(node).Send(ctx, sel, o, in, func() error { return nil })) }()
	return out, nil
}

// open asks the first node for the output of the service, or of a task. The answer comes frame by frame, as
// "1:text", and is closed at its end.
func (s *swarmOf) open(task, query string) <-chan string {
	s.t.Helper()
	c := &Cluster{Store: func() *store.Store { return s.store }, Self: func() string { return "n1" },
		Local: s.node("n1"), Peers: func() Peers { return s }}
	rt := wire.NewRouter(slog.New(slog.DiscardHandler))
	route := routes.Internal(http.MethodGet, "/logs")
	rt.Handle(route, func(w http.ResponseWriter, r *http.Request, _ map[string]string) error {
		return c.Serve(w, r, s.store.View().Service("svc"), s.store.View().Task(task))
	})
	server := httptest.NewServer(rt)
	ctx, cancel := context.WithCancel(context.Background())
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, server.URL+"/logs?stdout=1&stderr=1&"+query, nil)
	if err != nil {
		s.t.Fatal(err)
	}
	res, err := server.Client().Do(req)
	if err != nil {
		s.t.Fatal(err)
	}
	frames := make(chan string, 100)
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer close(frames)
		defer res.Body.Close()
		for {
			var head [8]byte
			if _, err := io.ReadFull(res.Body, head[:]); err != nil {
				return
			}
			text := make([]byte, binary.BigEndian.Uint32(head[4:]))
			if _, err := io.ReadFull(res.Body, text); err != nil {
				return
			}
			frames <- fmt.Sprintf("%d:%s", head[0], strings.TrimSuffix(string(text), "\n"))
		}
	}()
	s.t.Cleanup(func() {
		cancel()
		<-done
		server.Close()
	})
	return frames
}

// next returns the next frame.
func (s *swarmOf) next(frames <-chan string) string {
	s.t.Helper()
	select {
	case f, more := <-frames:
		if !more {
			s.t.Fatal("the output has ended")
		}
		return f
	case <-time.After(10 * time.Second):
		s.t.Fatal("no output comes")
		return ""
	}
}

func request(query string) *http.Request {
	return httptest.NewRequest(http.MethodGet, "/logs?"+query, nil)
}

func all(frames <-chan string) (out []string) {
	for f := range frames {
		out = append(out, f)
	}
	return out
}
