package builder

import (
	"context"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"shoal/control/api"
	"shoal/control/api/routes"
	"shoal/control/dockerapi/wire"
	"shoal/internal/durable"
	"shoal/node/builder/protocol"
)

// serveNode answers the program's questions on protocol.NodeSocket until the result is closed.
func (b *Builder) serveNode() (*nodeServer, error) {
	l, err := protocol.Listen(filepath.Join(b.cfg.Start.ExecDir, protocol.NodeSocket))
	if err != nil {
		return nil, err
	}
	rt := wire.NewRouter(b.cfg.Logger)
	rt.Handle(routes.Internal(http.MethodGet, protocol.RegistriesPath), b.registries)
	rt.Handle(routes.Internal(http.MethodPost, protocol.NetworkPath), b.network(false))
	rt.Handle(routes.Internal(http.MethodPost, protocol.HostNetworkPath), b.network(true))
	rt.Handle(routes.Internal(http.MethodPost, protocol.ImagesPath), b.built)
	server := &http.Server{Handler: rt, ReadHeaderTimeout: timeout}
	served := make(chan struct{})
	go func() {
		defer close(served)
		_ = server.Serve(l) // ends with Close
	}()
	return &nodeServer{server, served}, nil
}

type nodeServer struct {
	server *http.Server
	served chan struct{}
}

// Close returns once the socket is removed, so that the next server's is not.
func (s *nodeServer) Close() error {
	defer func() { <-s.served }()
	return s.server.Close()
}

func (b *Builder) registries(w http.ResponseWriter, _ *http.Request, _ map[string]string) error {
	return wire.WriteJSON(w, http.StatusOK, b.cfg.Registries())
}

func (b *Builder) built(_ http.ResponseWriter, r *http.Request, _ map[string]string) error {
	var image protocol.Image
	if err := wire.ReadJSON(r, &image); err != nil {
		return err
	}
	return b.cfg.Built(r.Context(), image)
}

// network returns a handler that gives a RUN step its network for as long as the request lasts.
func (b *Builder) network(onHost bool) wire.Handler {
	return func(w http.ResponseWriter, r *http.Request, _ map[string]string) error {
		b.swept.Do(b.sweep)
		id, free, err := b.steps.take()
		if err != nil {
			return err
		}
		defer free()
		n := protocol.Network{ResolvConf: filepath.Join(b.cfg.Start.ExecDir, id+resolvConfSuffix)}
		if err := durable.WritePlain(n.ResolvConf, []byte(b.cfg.Network.ResolvConf(onHost)), 0o644); err != nil {
			return err
		}
		defer os.Remove(n.ResolvConf)
		if !onHost {
			defer b.disconnect(id)
			if n.Namespace, err = b.cfg.Network.Connect(r.Context(), id); err != nil {
				return err
			}
		}
		stream, err := wire.NewJSONStream(w)
		if err != nil {
			return err
		}
		if err := stream.Send(n); err != nil {
			return err
		}
		<-r.Context().Done()
		return nil
	}
}

// resolvConfSuffix follows the id in the name of a step's resolv.conf, which exists for longer than its network.
const resolvConfSuffix = ".resolv.conf"

// sweep removes the networks of the steps that ran when an earlier daemon ended.
func (b *Builder) sweep() {
	files, _ := os.ReadDir(b.cfg.Start.ExecDir) // the step fails if the directory is unusable
	for _, f := range files {
		if id, left := strings.CutSuffix(f.Name(), resolvConfSuffix); left {
			b.disconnect(id)
			_ = os.Remove(filepath.Join(b.cfg.Start.ExecDir, f.Name())) // or the next daemon tries again
		}
	}
}

// disconnect logs its error, because the step has ended and nobody waits for it.
func (b *Builder) disconnect(id string) {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	if err := b.cfg.Network.Disconnect(ctx, id); err != nil {
		b.cfg.Logger.Warn("failed to remove the network of a RUN step", "step", id, "error", err)
	}
}

// maxSteps bounds the RUN steps that have a network at a time. shoal-build lets fewer run.
const maxSteps = 128

// steps hands out the ids of RUN steps. There are only maxSteps of them, so the addresses that power cuts leave
// reserved cannot add up: a later step takes them over. They are used in turn, since the kernel removes the links of a
// namespace some time after the namespace.
type steps struct {
	mu   sync.Mutex
	used [maxSteps]bool
	next int
}

func (s *steps) take() (id string, free func(), err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for range maxSteps {
		n := s.next
		if s.next = (n + 1) % maxSteps; s.used[n] {
			continue
		}
		s.used[n] = true
		return "build-" + strconv.Itoa(n+1), func() {
			s.mu.Lock()
			defer s.mu.Unlock()
			s.used[n] = false
		}, nil
	}
	return "", nil, api.Errorf(api.Unavailable, "too many RUN steps are running (%d): wait for some builds to finish",
		maxSteps)
}
