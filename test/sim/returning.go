package sim

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/problem"
	"shoal/dataplane/lb"
	"shoal/internal/durable"
	"shoal/node/cluster"
)

func (h *Host) stateDir() string { return filepath.Join(h.dir, "state") }

// infoError returns the error that `docker info` shows.
func (h *Host) infoError() string {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.daemon == nil {
		return ""
	}
	return h.daemon.Info().Error
}

// expelled waits until a host says why it has stopped, and has neither tasks nor a part in the cluster.
func (s *Script) expelled(ctx context.Context, h *Host, reason string) error {
	return s.until(ctx, h.name+" has not stopped with the reason: "+reason, func() bool {
		list, err := h.machine.runtime.List(ctx)
		return strings.Contains(h.infoError(), reason) && h.parts().NodeID == "" && err == nil && len(list) == 0
	})
}

// reported waits until a manager reports a condition.
func (s *Script) reported(ctx context.Context, code api.ProblemCode) error {
	has := func(n *api.Node) bool {
		return slices.ContainsFunc(n.Capabilities.Conditions, func(c api.Condition) bool { return c.Code == code })
	}
	return s.until(ctx, "no manager reports "+string(code), func() bool {
		l := s.c.Leader()
		return l != nil && slices.ContainsFunc(managerView(l).Nodes(), has)
	})
}

// removedReturns removes a worker while its daemon or its power is off.
func removedReturns(ctx context.Context, s *Script) (func(context.Context) error, error) {
	h := s.some(s.workers())
	s.Log("%s is removed while it is off", h.name)
	[]func(){h.Kill, h.PowerCut}[s.rng.IntN(2)]()
	if err := errors.Join(s.op.RemoveNode(ctx, h.nodeID()), h.Start()); err != nil {
		return nil, err
	}
	again := func(ctx context.Context) error {
		return errors.Join(h.leave(ctx, false), h.joinAgain(ctx, s.c.tokens.Worker, s.c.remotes(h)...))
	}
	return again, s.expelled(ctx, h, "was removed")
}

// wipeDisk deletes the state and the containers of a host without power.
func (h *Host) wipeDisk(ctx context.Context) error {
	list, err := h.machine.runtime.List(ctx)
	for _, c := range list {
		err = errors.Join(err, h.machine.runtime.Remove(ctx, c.ID))
	}
	return errors.Join(err, os.RemoveAll(h.stateDir()))
}

// emptyDiskReturns rebuilds a worker with the same name and address.
func emptyDiskReturns(ctx context.Context, s *Script) (func(context.Context) error, error) {
	h := s.some(s.workers())
	s.Log("%s returns with an empty disk", h.name)
	old := h.nodeID()
	h.PowerCut()
	if err := errors.Join(h.wipeDisk(ctx), h.Start()); err != nil {
		return nil, err
	}
	return func(ctx context.Context) error { return s.op.RemoveNode(ctx, old) },
		h.joinAgain(ctx, s.c.tokens.Worker, s.c.remotes(h)...)
}

// copyDisk copies the state of a host, whose daemon it restarts.
func (h *Host) copyDisk(to string) error {
	h.c.watch.expectReuse(h)
	return errors.Join(h.Stop(), os.RemoveAll(to), os.CopyFS(to, os.DirFS(h.stateDir())), h.Start())
}

// oldDiskReturns restores an earlier copy of a worker's disk.
func oldDiskReturns(ctx context.Context, s *Script) (func(context.Context) error, error) {
	h := s.some(s.workers())
	s.Log("%s returns with an old copy of its disk", h.name)
	backup := filepath.Join(h.dir, "backup")
	if err := errors.Join(h.copyDisk(backup), s.write(ctx), s.restWithout(ctx)); err != nil {
		return nil, err
	}
	h.PowerCut()
	return start(h), errors.Join(h.wipeDisk(ctx), os.Rename(backup, h.stateDir()))
}

// clone returns a machine with a copy of a host's disk, and with an address that no host has. It is not one of the
// cluster's hosts.
func (c *Cluster) clone(original *Host) (*Host, error) { return c.cloneWith(original.copyDisk) }

// cloneWith is like clone, but calls fill to create the state directory.
func (c *Cluster) cloneWith(fill func(stateDir string) error) (*Host, error) {
	h := &Host{c: c, name: "clone", addr: c.hosts[len(c.hosts)-1].addr.Next(), dir: filepath.Join(c.cfg.Dir, "clone"),
		machine: newMachine()}
	h.machine.applied = func(_, _ lb.Desired) {}
	if err := fill(h.stateDir()); err != nil {
		return nil, err
	}
	return h, h.followAddress()
}

// followAddress makes a stopped node use its host's address. A real machine follows the address of its interface, which
// a simulated machine does not have.
func (h *Host) followAddress() error {
	var state cluster.State
	path := filepath.Join(h.stateDir(), "membership.json")
	if err := durable.ReadJSON(path, &state, nil); err != nil {
		return err
	}
	at := h.control()
	if i := slices.Index(state.Managers, state.AdvertiseAddr); i >= 0 {
		state.Managers[i] = at
	}
	state.ListenAddr, state.AdvertiseAddr, state.DataPathAddr = at, at, h.addr.String()
	state.Options = cluster.AddrOptions{Listen: at, Advertise: at}
	return durable.WriteJSON(path, state)
}

// cloneStarts starts a copy of a worker or a manager next to its original.
func cloneStarts(ctx context.Context, s *Script) (func(context.Context) error, error) {
	original := s.some(s.c.hosts)
	s.Log("a clone of %s starts", original.name)
	h, err := s.c.clone(original)
	if err == nil {
		err = errors.Join(s.restWithout(ctx), h.Start())
	}
	if err != nil {
		return nil, err
	}
	err = errors.Join(s.expelled(ctx, h, "copy of the node that is running at "+original.addr.String()),
		s.reported(ctx, problem.NodeCloned))
	if original.state() != swarm.LocalNodeStateActive {
		err = errors.Join(err, fmt.Errorf("the original has stopped: %s", original.infoError()))
	}
	return func(context.Context) error { return h.Stop() }, err
}
