package containers

import (
	"context"
	"errors"
	"fmt"

	"shoal/control/api"
)

// LeaveSwarm disconnects the running containers from their overlay networks, and turns their tasks into local tasks.
// The node calls it while no agent runs. The next agent adopts the containers and applies the change.
//
// As in Docker, a stopped container keeps its overlay networks. It can start again when networks with those names
// exist, or when a user has disconnected it.
func (s *Store) LeaveSwarm(ctx context.Context) error {
	var errs []error
	for _, r := range s.Records() {
		if err := s.leaveOverlays(ctx, r.ID); err != nil && api.KindOf(err) != api.NotFound {
			errs = append(errs, fmt.Errorf("disconnect container %s from its overlay networks: %w", r.Name, err))
		}
	}
	return errors.Join(errs...)
}

func (s *Store) leaveOverlays(ctx context.Context, id string) error {
	e, err := s.find(id)
	if err != nil {
		return err
	}
	// A start holds opMu while it waits for an agent, and the next agent runs only after this call.
	if r := s.record(e); len(overlaysOf(r.Request.Networks)) == 0 && (!r.Wanted || r.Allocation.Local) {
		return nil
	}
	s.setLeaving(e, true)
	defer s.setLeaving(e, false)
	e.opMu.Lock()
	defer e.opMu.Unlock()
	r := s.record(e)
	if !r.Wanted || r.Allocation.Local {
		return nil
	}
	var networks []Network
	var names []string
	for i, n := range r.Request.Networks {
		if !isOverlay(n) {
			networks, names = append(networks, n), append(names, r.NetworkNames[i])
		}
	}
	return s.recordNetworks(ctx, e, networks, names)
}

func (s *Store) setLeaving(e *entry, leaving bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	e.leaving = leaving
	e.notify()
}
