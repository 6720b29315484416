package containers

import (
	"context"
	"errors"
	"strings"

	"github.com/moby/moby/api/types/events"

	"shoal/control/api"
)

// Rename gives a container another name, which its networks use too, if it runs at once.
func (s *Store) Rename(ctx context.Context, id, name string) error {
	name = strings.TrimPrefix(name, "/") // docker inspect shows names with it
	if err := checkName(name); err != nil {
		return err
	}
	e, err := s.find(id)
	if err != nil {
		return err
	}
	e.opMu.Lock()
	defer e.opMu.Unlock()
	old := s.record(e).Name
	if old == name {
		return api.Errorf(api.Invalid, "Renaming a container with the same name as its current name")
	}
	release, err := s.claimName(ctx, name)
	if err != nil {
		return err
	}
	defer release()
	if err := s.change(e, func(r *Record) { r.Name = name }); err != nil {
		return err
	}
	if err := s.cfg.Runtime.Rename(ctx, id, name); err != nil {
		return errors.Join(err, s.change(e, func(r *Record) { r.Name = old }))
	}
	s.cfg.Refresh()
	s.emit(ctx, events.ActionRename, id, map[string]string{"oldName": "/" + old})
	return nil
}
