package sim

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"sync"
	"time"

	"shoal/node/daemon"
	"shoal/node/freezer"
	"shoal/test/framework/lab"
)

// run is one run of a host's daemon: node/daemon as shoald starts it, on the host's machine.
type run struct {
	*daemon.Daemon
	cancel   context.CancelFunc
	ended    chan struct{} // closed once the daemon has returned
	err      error         // what it returned, of ended
	watchers sync.WaitGroup
}

// startTimeout bounds how long a daemon takes until its API answers.
const startTimeout = 30 * time.Second

// launch starts a daemon over what the host's disk holds, and returns when its API answers.
func (h *Host) launch() (*run, error) {
	cfg := daemon.Config{
		StateDir: filepath.Join(h.dir, "state"), ExecDir: filepath.Join(h.dir, "run"), Socket: h.socket(),
		Hostname: h.name,
		Election: h.c.cfg.Election, GossipScale: h.c.cfg.GossipScale, Version: "sim", Logger: h.logger(),
	}
	ctx, cancel := context.WithCancel(context.Background())
	host := h.machine.host(h.sockets())
	host.Freezer = freezer.New(filepath.Join(cfg.ExecDir, "pauses"), noCgroups{})
	r := &run{Daemon: daemon.New(cfg, host), cancel: cancel, ended: make(chan struct{})}
	go func() {
		defer close(r.ended)
		if r.err = r.Run(ctx); r.err != nil && ctx.Err() == nil {
			h.c.fail("the daemon of %s ended: %v", h.name, r.err)
		}
	}()
	if !h.c.cfg.Unwatched {
		r.watchers.Go(func() { h.c.watch.node(ctx, h, r.Daemon) })
	}
	if err := h.awaitAPI(r); err != nil {
		return nil, errors.Join(err, r.stop())
	}
	return r, nil
}

// noCgroups lets a node make standby copies. Its containers have no processes to pause.
type noCgroups struct{}

// Hold implements freezer.Containers.
func (noCgroups) Hold(context.Context, []string) ([]string, func(), error) {
	return nil, func() {}, nil
}

// stop ends the daemon in order, and returns what it could not do.
func (r *run) stop() error {
	r.cancel()
	<-r.ended
	r.watchers.Wait()
	return r.err
}

// sockets are how the host reaches others.
func (h *Host) sockets() sockets { return sockets{h.c.underlay, h.addr} }

func (h *Host) socket() string { return filepath.Join(h.dir, "api") }

// awaitAPI returns when the daemon's API answers.
func (h *Host) awaitAPI(r *run) error {
	for limit := time.Now().Add(startTimeout); time.Now().Before(limit); {
		if conn, err := net.Dial("unix", h.socket()); err == nil {
			return conn.Close()
		}
		select {
		case <-r.ended:
			return fmt.Errorf("start %s: %w", h.name, r.err)
		case <-time.After(5 * time.Millisecond):
		}
	}
	return fmt.Errorf("the API of %s does not answer within %s", h.name, startTimeout)
}

// api speaks to the host's Docker API.
func (h *Host) api() lab.Host { return lab.Host{Name: h.name, Socket: h.socket()} }

// call makes one request to the host's Docker API.
func (h *Host) call(ctx context.Context, method, path string, in, out any) error {
	return h.api().Call(ctx, method, path, in, out)
}

func (h *Host) logger() *slog.Logger { return h.c.log.With("host", h.name) }
