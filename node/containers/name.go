package containers

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"regexp"
	"strings"

	"github.com/moby/moby/api/types/events"

	"shoal/control/api"
)

// namePattern matches the names that Docker allows for containers.
var namePattern = regexp.MustCompile(`^[a-zA-Z0-9][a-zA-Z0-9_.-]+$`)

func checkName(name string) error {
	if !namePattern.MatchString(name) {
		return api.Errorf(api.Invalid, "Invalid container name (%s), only [a-zA-Z0-9][a-zA-Z0-9_.-] are allowed", name)
	}
	return nil
}

// generateName combines these words into names.
var (
	manners = strings.Fields(
		"brisk calm clear early gentle keen light mild plain quiet quick round sharp silent slow small steady swift " +
			"tidy warm",
	)
	fishes = strings.Fields(
		"bass bream carp char cod dace eel gar goby hake herring ide ling loach perch pike roach ruffe shad smelt " +
			"sprat tench trout zander",
	)
)

func generateName() string {
	return fmt.Sprintf("%s_%s%d", manners[rand.IntN(len(manners))], fishes[rand.IntN(len(fishes))], rand.IntN(100))
}

// nameAttempts limits the search for an unused name. There are 48,000 names.
const nameAttempts = 100

// unusedName returns a generated name that no standalone container has. If it finds none, claimName reports the
// conflict.
func (s *Store) unusedName(generate func() string) (name string) {
	for range nameAttempts {
		name = generate()
		if !s.hasName(name) {
			break
		}
	}
	return name
}

func (s *Store) hasName(name string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, e := range s.entries {
		if e.record.Name == name {
			return true
		}
	}
	return s.claimed[name]
}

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
