package lab

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"

	"github.com/moby/moby/api/types/swarm"
	"golang.org/x/sync/errgroup"
)

// controlPort is the port on which managers listen.
const controlPort = "2377"

// Client returns an HTTP client for the host's API. It ignores the host part of URLs.
func (h Host) Client() *http.Client {
	return &http.Client{Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", h.Socket)
		},
	}}
}

// Call sends a request to the host's API. It sends body as JSON, or unchanged if it is a reader, and decodes the
// answer into answer; both may be nil. A status of 400 or more is a StatusError.
func (h Host) Call(ctx context.Context, method, path string, body, answer any) error {
	content, kind, err := encode(body)
	if err != nil {
		return fmt.Errorf("%s %s on %s: %w", method, path, h.Name, err)
	}
	request, err := http.NewRequestWithContext(ctx, method, "http://"+h.Name+path, content)
	if err != nil {
		return fmt.Errorf("%s %s on %s: %w", method, path, h.Name, err)
	}
	request.Header.Set("Content-Type", kind)
	response, err := h.Client().Do(request)
	if err != nil {
		return fmt.Errorf("%s %s on %s: %w", method, path, h.Name, err)
	}
	defer response.Body.Close()
	raw, err := io.ReadAll(io.LimitReader(response.Body, 64<<20))
	if err != nil {
		return fmt.Errorf("%s %s on %s: read the answer: %w", method, path, h.Name, err)
	}
	if response.StatusCode >= http.StatusBadRequest {
		return fmt.Errorf("%s %s on %s: %w", method, path, h.Name, StatusError{response.StatusCode, message(raw)})
	}
	if answer == nil {
		return nil
	}
	if err := json.Unmarshal(raw, answer); err != nil {
		return fmt.Errorf("%s %s on %s: decode the answer: %w", method, path, h.Name, err)
	}
	return nil
}

// StatusError is an answer with a status of 400 or more, and the daemon's message.
type StatusError struct {
	Status  int
	Message string
}

func (r StatusError) Error() string { return fmt.Sprintf("%d: %s", r.Status, r.Message) }

// Status returns the status of the StatusError in an error, and 0 for any other error.
func Status(err error) int {
	refusal, _ := errors.AsType[StatusError](err)
	return refusal.Status
}

func encode(body any) (io.Reader, string, error) {
	switch b := body.(type) {
	case nil:
		return http.NoBody, "application/json", nil
	case io.Reader:
		return b, "application/x-tar", nil
	}
	raw, err := json.Marshal(body)
	return bytes.NewReader(raw), "application/json", err
}

func message(raw []byte) string {
	var body struct{ Message string }
	if json.Unmarshal(raw, &body) == nil && body.Message != "" {
		return body.Message
	}
	return string(bytes.TrimSpace(raw))
}

// form joins the hosts to one cluster: h1 creates it, then the other managers join one by one, while the workers join
// concurrently.
func (l *Lab) form(ctx context.Context) error { return l.formWith(ctx, concurrentJoins) }

// concurrentJoins keeps a large lab from starving its managers, which share the CPUs with all joining nodes.
const concurrentJoins = 8

// FormInOrder joins the hosts of a lab with NoCluster to one cluster, one at a time.
func (l *Lab) FormInOrder(ctx context.Context) error { return l.formWith(ctx, 1) }

func (l *Lab) formWith(ctx context.Context, concurrent int) error {
	ctx, cancel := context.WithTimeout(ctx, l.cfg.Timeout)
	defer cancel()
	hosts := l.Hosts()
	first := hosts[0]
	init := swarm.InitRequest{ListenAddr: "0.0.0.0:" + controlPort, AdvertiseAddr: first.ClusterAddr.String()}
	init.Spec.Dispatcher.HeartbeatPeriod = l.cfg.Heartbeat
	if err := first.Call(ctx, http.MethodPost, "/swarm/init", init, nil); err != nil {
		return err
	}
	var cluster swarm.Swarm
	if err := first.Call(ctx, http.MethodGet, "/swarm", nil, &cluster); err != nil {
		return err
	}
	workers, wctx := errgroup.WithContext(ctx)
	workers.SetLimit(concurrent)
	for _, h := range hosts[1:] {
		if h.Manager() {
			if err := h.join(ctx, first, cluster.JoinTokens.Manager); err != nil {
				return err
			}
			continue
		}
		workers.Go(func() error { return h.join(wctx, first, cluster.JoinTokens.Worker) })
	}
	if err := workers.Wait(); err != nil {
		return err
	}
	return l.Ready(ctx)
}

func (h Host) join(ctx context.Context, to Host, token string) error {
	return h.Call(ctx, http.MethodPost, "/swarm/join", swarm.JoinRequest{
		ListenAddr: "0.0.0.0:" + controlPort, AdvertiseAddr: h.ClusterAddr.String(),
		RemoteAddrs: []string{net.JoinHostPort(to.ClusterAddr.String(), controlPort)}, JoinToken: token,
	}, nil)
}

// Ready waits until every host is an active cluster member and some manager lists every host as ready and every
// manager as reachable.
func (l *Lab) Ready(ctx context.Context) error {
	return WaitFor(ctx, l.cfg.Timeout, "all nodes to be ready", func(ctx context.Context) error {
		for _, h := range l.Hosts() {
			if err := h.active(ctx); err != nil {
				return err
			}
		}
		var errs []error
		for _, h := range l.Hosts() {
			if !h.Manager() {
				break
			}
			err := l.readyAt(ctx, h)
			if err == nil {
				return nil
			}
			errs = append(errs, err)
		}
		return errors.Join(errs...)
	})
}

// active returns an error unless the host is an active cluster member.
func (h Host) active(ctx context.Context) error {
	var info struct{ Swarm swarm.Info }
	if err := h.Call(ctx, http.MethodGet, "/info", nil, &info); err != nil {
		return err
	}
	if info.Swarm.LocalNodeState == swarm.LocalNodeStateLocked {
		return permanentError{
			fmt.Errorf("%s is locked: `DOCKER_HOST=unix://%s docker swarm unlock` lets it take part", h.Name, h.Socket)}
	}
	if info.Swarm.LocalNodeState != swarm.LocalNodeStateActive {
		return fmt.Errorf("%s is %s: %s", h.Name, info.Swarm.LocalNodeState, info.Swarm.Error)
	}
	return nil
}

func (l *Lab) readyAt(ctx context.Context, manager Host) error {
	var nodes []swarm.Node
	if err := manager.Call(ctx, http.MethodGet, "/nodes", nil, &nodes); err != nil {
		return err
	}
	ready := map[string]bool{}
	for _, n := range nodes {
		if n.ManagerStatus != nil && n.ManagerStatus.Reachability != swarm.ReachabilityReachable &&
			n.Status.State != swarm.NodeStateDown {
			return fmt.Errorf("%s finds the manager %s %s", manager.Name, n.Description.Hostname,
				n.ManagerStatus.Reachability)
		}
		ready[n.Description.Hostname] = ready[n.Description.Hostname] || n.Status.State == swarm.NodeStateReady
	}
	for _, h := range l.Hosts() {
		if !ready[h.Name] {
			return fmt.Errorf("%s sees no ready node %s", manager.Name, h.Name)
		}
	}
	return nil
}

// loadImages loads every image archive on the first host. The others get the images from it when a task needs them.
func (l *Lab) loadImages(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, l.cfg.Timeout)
	defer cancel()
	for _, path := range l.cfg.Images {
		if err := l.Hosts()[0].LoadImage(ctx, path); err != nil {
			return err
		}
	}
	return nil
}

// LoadImage loads an image archive on a host.
func (h Host) LoadImage(ctx context.Context, path string) error {
	archive, err := os.Open(path)
	if err != nil {
		return fmt.Errorf("open an image for %s: %w", h.Name, err)
	}
	defer archive.Close()
	return h.Call(ctx, http.MethodPost, "/images/load?quiet=1", io.Reader(archive), nil)
}
