package containers

import (
	"context"
	"errors"
	"maps"
	"slices"

	"shoal/control/api"
	"shoal/node/runtime"
)

// changeNetworks sets a container's networks to those that next returns. A running container is connected to them when
// changeNetworks returns.
func (s *Store) changeNetworks(ctx context.Context, id string, next func(Record) ([]Network, []string, error)) error {
	e, err := s.find(id)
	if err != nil {
		return err
	}
	e.opMu.Lock()
	defer e.opMu.Unlock()
	r := s.record(e)
	networks, names, err := next(r)
	if err != nil {
		return err
	}
	if st, err := s.cfg.Runtime.Get(ctx, id); err != nil || st.State != runtime.Running {
		return s.change(e, func(r *Record) { r.Request.Networks, r.NetworkNames = networks, names })
	}
	if slices.ContainsFunc(slices.Concat(r.Request.Networks, networks),
		func(n Network) bool { return !n.Bridge && !isOverlay(n) }) {
		return api.Errorf(api.Unimplemented, "a running container cannot join or leave host, none or another "+
			"container's network: docker stop %s, change its networks, and docker start %s", r.Name, r.Name)
	}
	if _, err := s.cfg.Node(); err != nil {
		return err
	}
	// The change continues if the client disconnects, so that the node and the managers agree afterwards.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), startTimeout)
	defer cancel()
	switch before, after := len(overlaysOf(r.Request.Networks)), len(overlaysOf(networks)); {
	case after > before:
		return s.connectOverlay(ctx, e, networks, names)
	case after < before:
		return s.disconnectOverlay(ctx, e, networks, names)
	}
	return s.applyNetworks(ctx, e, networks, names)
}

// connectOverlay requests the addresses from the managers, and then connects the container. The record changes only
// after the agent has received the managers' task, because the agent stops a container whose task it does not have.
func (s *Store) connectOverlay(ctx context.Context, e *entry, networks []Network, names []string) error {
	old := s.record(e).Request.Networks
	if err := s.checkManagers(ctx, networks); err != nil {
		return err
	}
	s.allocating.Lock()
	_, err := s.reallocate(ctx, e, networks, names)
	s.allocating.Unlock()
	if err != nil {
		return err
	}
	// An earlier change may have failed halfway. Its leftover must not be mistaken for the result of this change.
	if err := s.assignOverlays(ctx, e, old); err != nil {
		return err
	}
	if err = s.assignOverlays(ctx, e, networks); err == nil {
		err = s.applyNetworks(ctx, e, networks, names)
	}
	if err != nil {
		err = errors.Join(err, s.requestOverlays(ctx, s.record(e), s.record(e).Request.Networks))
	}
	return err
}

// disconnectOverlay disconnects the container, and then returns the addresses to the managers. No node uses an address
// any more when the managers assign it again.
func (s *Store) disconnectOverlay(ctx context.Context, e *entry, networks []Network, names []string) error {
	if err := s.checkManagers(ctx, s.record(e).Request.Networks); err != nil {
		return err
	}
	if err := s.applyNetworks(ctx, e, networks, names); err != nil {
		return err
	}
	if err := s.assignOverlays(ctx, e, networks); err != nil {
		return api.Errorf(api.Unavailable, "the container is disconnected, but the network stays in use until the "+
			"container stops: %w", err)
	}
	return nil
}

// checkManagers returns an error unless the managers are reachable and can change the networks of a running container.
func (s *Store) checkManagers(ctx context.Context, networks []Network) error {
	reply, err := s.lookUp(ctx, attachRequest(Record{}, networks))
	if err == nil && reply.Version < api.AttachVersion {
		err = errOldManagers("changes to the overlay networks of a running container")
	}
	return err
}

// assignOverlays sets the networks of the managers' task, and waits until the agent has received the result.
func (s *Store) assignOverlays(ctx context.Context, e *entry, networks []Network) error {
	received := func() (bool, error) { return slices.Equal(e.assigned, overlayIDs(networks)), nil }
	s.mu.Lock()
	r := e.record
	done, _ := received()
	s.mu.Unlock()
	if done {
		return nil
	}
	if err := s.requestOverlays(ctx, r, networks); err != nil {
		return err
	}
	return s.awaitChange(ctx, e, received)
}

// requestOverlays sets the networks of the managers' task. The managers have no task for a container without overlay
// networks.
func (s *Store) requestOverlays(ctx context.Context, r Record, networks []Network) error {
	cluster := s.cfg.Cluster()
	if cluster == nil {
		return errNoSwarm()
	}
	if len(overlaysOf(networks)) == 0 {
		return cluster.Detach(ctx, r.TaskID)
	}
	_, err := cluster.Attach(ctx, attachRequest(r, networks))
	return err
}

// applyNetworks records new networks for a running container, and waits until the agent has applied them.
func (s *Store) applyNetworks(ctx context.Context, e *entry, networks []Network, names []string) error {
	if err := s.recordNetworks(ctx, e, networks, names); err != nil {
		return err
	}
	s.cfg.Refresh()
	return s.awaitChange(ctx, e, func() (bool, error) { return isAttachedTo(e.applied, networks), e.applyErr })
}

// recordNetworks saves new networks for a running container, with its allocation on them.
func (s *Store) recordNetworks(ctx context.Context, e *entry, networks []Network, names []string) error {
	s.allocating.Lock()
	defer s.allocating.Unlock()
	p, err := s.reallocate(ctx, e, networks, names)
	if err != nil {
		return err
	}
	return s.change(e, func(r *Record) { r.Request.Networks, r.NetworkNames, r.Allocation = networks, names, p })
}

// reallocate returns the allocation of a running container on new networks. The container keeps its ports, and its
// addresses and interface names on the networks that remain. The caller holds allocating.
func (s *Store) reallocate(ctx context.Context, e *entry, networks []Network, names []string) (Allocation, error) {
	r := s.record(e)
	before := r.Allocation
	// Earlier releases did not record every name.
	before.Interfaces = nameInterfaces(r.Request.Networks, before.Attachments, before.Interfaces)
	r.Request.Networks, r.NetworkNames = networks, names
	p, err := s.allocate(ctx, r, before, s.allocated(ctx, e))
	if err != nil {
		return p, err
	}
	for key, name := range p.Interfaces {
		if before.Interfaces[key] == "" && slices.Contains(slices.Collect(maps.Values(before.Interfaces)), name) {
			return p, api.Errorf(api.Invalid, "container %s already has an interface named %s: choose another name "+
				"with %s", r.Name, name, api.InterfaceNameOption)
		}
	}
	if p.Bindings = before.Bindings; len(p.Bindings) > 0 {
		err = checkDefaultRoute(r.Request, p.Attachments)
	}
	return p, err
}

// NetworksApplied implements agent.Standalone.
func (s *Store) NetworksApplied(t *api.Task, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if e := s.entries[t.Spec.NetworkAttachmentSpec.ContainerID]; e != nil && e.record.TaskID == t.ID {
		e.applied, e.applyErr = t, err
		e.notify()
	}
}

// awaitChange waits until check returns true, and returns check's error. It calls check with mu held. It returns nil if
// the container exits, because the next start uses the new record.
func (s *Store) awaitChange(ctx context.Context, e *entry, check func() (done bool, err error)) error {
	for {
		s.mu.Lock()
		changed, exited := e.changed, api.Terminal(e.taskStatus().State)
		done, err := check()
		s.mu.Unlock()
		switch {
		case exited:
			return nil
		case done:
			return err
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return api.Errorf(api.Unavailable, "the container's network changes are not applied yet: %w", ctx.Err())
		}
	}
}

// isAttachedTo reports whether the task is attached to exactly these bridge and overlay networks. t may be nil.
func isAttachedTo(t *api.Task, networks []Network) bool {
	if t == nil {
		return false
	}
	have, want := map[string]bool{}, map[string]bool{}
	for _, at := range t.NetworksAttachments {
		if at.Network.ID != api.PredefinedNetworkID(api.NetworkNone) &&
			at.Network.ID != api.PredefinedNetworkID(api.NetworkHost) {
			have[at.Network.ID] = true
		}
	}
	for _, n := range networks {
		if n.Bridge || isOverlay(n) {
			want[n.Target] = true
		}
	}
	return maps.Equal(have, want)
}
