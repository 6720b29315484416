package volume

import (
	"context"
	"errors"

	"shoal/control/api"
)

// Restriction is what the managers have decided about this node's copy of a volume.
type Restriction struct {
	// Bound is set if tasks depend on the data. The volume is then neither pruned nor created implicitly.
	Bound bool
	// Locked is set while a move forbids using the volume.
	Locked bool
}

func (s *Store) restriction(name string) Restriction {
	if s.cfg.Restriction == nil {
		return Restriction{}
	}
	return s.cfg.Restriction(name)
}

// Bound reports whether tasks depend on the volume's data.
func (s *Store) Bound(name string) bool { return s.restriction(name).Bound }

func errLocked(name string) error {
	return api.Errorf(api.Conflict, "volume %s is being moved between nodes: run `netctl volume ls --all-nodes` on a "+
		"manager to see where it is", name)
}

// checkUse returns an error if a container must not use the volume. The caller holds the volume's lock.
func (s *Store) checkUse(ctx context.Context, name string) error {
	switch restriction := s.restriction(name); {
	case restriction.Locked:
		return errLocked(name)
	case !restriction.Bound:
		return nil
	}
	if _, err := s.local.get(ctx, name); s.record(name) == nil || errors.Is(err, errNotThere) {
		return api.Errorf(api.Conflict, "volume %s is bound to this node but is missing: restore it with "+
			"`netctl volume import`, or start without its data with `netctl volume release %[1]s`", name)
	}
	return nil
}
