package containers

import (
	"context"
	"strings"

	"shoal/control/api"
	"shoal/node/runtime"
)

// This file handles sidecars: containers that use the network namespace of another container, their owner.

// owner returns the id of the container whose network the request uses, or "".
func (w *Request) owner() string {
	for _, n := range w.Networks {
		if id, shares := strings.CutPrefix(n.Target, SharePrefix); shares {
			return id
		}
	}
	return ""
}

// shareEtcFiles gives a sidecar its owner's resolv.conf and hosts. A VPN client rewrites resolv.conf, and a sidecar
// with a file of its own would keep sending its DNS queries around the VPN.
func (s *Store) shareEtcFiles(r Record, c *runtime.Container) {
	id := r.Request.owner()
	if id == "" {
		return
	}
	owner, err := s.cfg.Runtime.Spec(s.ctx, id)
	if err != nil {
		return // the owner is gone, so the start fails when it opens the namespace
	}
	c.ResolvConf = owner.ResolvConf
	if len(r.Request.Spec.Hosts) == 0 { // Docker rejects --add-host here, but earlier releases applied it
		c.Hosts = owner.Hosts
	}
}

// restartSidecars restarts the running sidecars of a container that its restart policy has restarted. They are still in
// the owner's previous namespace, which has no interfaces any more.
func (s *Store) restartSidecars(ownerID string) {
	for _, r := range s.Records() {
		if r.Request.owner() != ownerID || r.Request.AutoRemove {
			continue
		}
		s.wg.Go(func() {
			if err := s.restartSidecar(r.ID, ownerID); err != nil && s.ctx.Err() == nil {
				s.cfg.Logger.Error("failed to restart a container that shares the network of a restarted container",
					"container", r.ID,
					"owner", ownerID, "error", err)
			}
		})
	}
}

func (s *Store) restartSidecar(id, ownerID string) error {
	e, err := s.find(id)
	if err != nil {
		return nil //nolint:nilerr // it was removed
	}
	e.opMu.Lock()
	defer e.opMu.Unlock()
	r := s.record(e)
	now, err := s.share(s.ctx, ownerID)
	if err != nil || r.Stopped || !e.awaitsOwner && (!r.Wanted || r.Allocation.Namespace == now.Namespace) {
		return nil //nolint:nilerr // if the owner has exited again, its next restart comes back here
	}
	grace := api.DefaultStopGrace
	if own := r.Request.Spec.StopGracePeriod; own != nil {
		grace = min(*own, startTimeout)
	}
	ctx, cancel := context.WithTimeout(s.ctx, grace+startTimeout)
	defer cancel()
	s.mu.Lock()
	e.history.interrupted = r.TaskID
	s.mu.Unlock()
	if err := s.cfg.Runtime.Stop(ctx, id, "", grace); err != nil {
		return err
	}
	if err := s.run(ctx, e, r.Restarts+1); err != nil {
		e.awaitsOwner = true
		taskID := s.record(e).TaskID
		s.wg.Go(func() { s.restart(e, taskID, runtime.Status{ExitCode: -1}) })
		return err
	}
	return nil
}
