package sim

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"sync"

	"github.com/moby/moby/api/types/swarm"

	"shoal/node/daemon"
)

// controlPort and gossipPort are the same on every host.
const (
	controlPort = 2377
	gossipPort  = 7946
)

// Host is a machine: what is on its disk, its kernel and containers, and the daemon
// while one runs.
type Host struct {
	c    *Cluster
	name string
	addr netip.Addr
	dir  string
	*machine

	mu     sync.Mutex
	daemon *run   // nil while none runs
	id     string // of the node that the host is or was last
}

func (h *Host) control() string { return netip.AddrPortFrom(h.addr, controlPort).String() }

// Up says whether a daemon runs.
func (h *Host) Up() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.daemon != nil
}

// parts are those of the node that runs here; without a daemon there are none.
func (h *Host) parts() daemon.Parts {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.daemon == nil {
		return daemon.Parts{}
	}
	p := h.daemon.Parts()
	if p.NodeID != "" {
		h.id = p.NodeID
	}
	return p
}

// state is what `docker info` says of the host's part in a cluster, "" while no daemon runs.
func (h *Host) state() swarm.LocalNodeState {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.daemon == nil {
		return ""
	}
	return h.daemon.Info().LocalNodeState
}

// nodeID is that of the node that the host is, or was last.
func (h *Host) nodeID() string {
	h.parts()
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.id
}

// Start starts the daemon over what the host's disk holds.
func (h *Host) Start() error {
	if h.Up() {
		return nil
	}
	h.c.watch.disturbed(h)
	h.c.underlay.On(h.addr)
	r, err := h.launch()
	if err != nil {
		return err
	}
	h.mu.Lock()
	h.daemon = r
	h.mu.Unlock()
	return nil
}

// Stop ends the daemon as a service manager does: in order, tasks go on.
func (h *Host) Stop() error {
	h.parts() // remember who it was
	h.mu.Lock()
	r := h.daemon
	h.daemon = nil
	h.mu.Unlock()
	if r == nil {
		return nil
	}
	h.c.watch.withdrawAll(h)
	err := r.stop()
	h.c.watch.withdrawAll(h)
	h.c.watch.disturbed(h)
	return err
}

// Kill ends the daemon as kill -9 does: nobody is told anything but that the
// streams are gone. Containers and kernel stay.
func (h *Host) Kill() {
	h.c.underlay.Off(h.addr, true)
	if err := h.Stop(); err != nil {
		h.logger().Debug("what a killed daemon could not do any more", "error", err)
	}
}

// PowerCut ends everything on the host without a word to anybody.
func (h *Host) PowerCut() {
	h.c.underlay.Off(h.addr, false)
	if err := h.Stop(); err != nil {
		h.logger().Debug("what a host without power could not do any more", "error", err)
	}
	h.reboot()
	if err := os.RemoveAll(filepath.Join(h.dir, "run")); err != nil {
		h.c.fail("reboot %s: %v", h.name, err)
	}
}

// found makes the host a cluster of one.
func (h *Host) found(ctx context.Context) error {
	req := swarm.InitRequest{ListenAddr: h.control(), AdvertiseAddr: h.control()}
	req.Spec.Dispatcher.HeartbeatPeriod = h.c.cfg.Heartbeat
	if err := h.call(ctx, http.MethodPost, "/swarm/init", req, nil); err != nil {
		return fmt.Errorf("found the cluster: %w", err)
	}
	return nil
}

// join makes the host a node with a join token.
func (h *Host) join(ctx context.Context, token string, remotes ...string) error {
	req := swarm.JoinRequest{
		ListenAddr: h.control(), AdvertiseAddr: h.control(), JoinToken: token, RemoteAddrs: remotes}
	if err := h.call(ctx, http.MethodPost, "/swarm/join", req, nil); err != nil {
		return fmt.Errorf("join %s: %w", h.name, err)
	}
	return nil
}

// joinAgain makes a host that is no node any more, or that was removed, a new one.
func (h *Host) joinAgain(ctx context.Context, token string, remotes ...string) error {
	var err error
	if h.state() != swarm.LocalNodeStateInactive {
		err = h.leave(ctx, true)
	}
	h.c.watch.withdrawAll(h)
	h.c.watch.disturbed(h)
	return errors.Join(err, h.join(ctx, token, remotes...))
}

func (h *Host) leave(ctx context.Context, force bool) error {
	if err := h.call(ctx, http.MethodPost, fmt.Sprintf("/swarm/leave?force=%t", force), nil, nil); err != nil {
		return fmt.Errorf("%s leaves (force %t): %w", h.name, force, err)
	}
	return nil
}
