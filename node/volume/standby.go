package volume

import (
	"context"
	"path/filepath"
	"slices"

	"shoal/control/api"
)

// standbyDir is not a volume. Earlier releases cannot delete it, because dirName escapes a leading dot.
const standbyDir = ".standby"

// StandbyDir returns the directory for standby copies. It is on the file system of the volumes, so that a rename can
// turn a copy into a volume.
func (s *Store) StandbyDir() string { return filepath.Join(s.cfg.Dir, standbyDir) }

// BeginWrite notes that the daemon writes to the files of a container until end is called. Pausing the container does
// not stop such writes.
func (s *Store) BeginWrite(container string) (end func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.writing = append(s.writing, container)
	for name, r := range s.records {
		if slices.Contains(r.Containers, container) {
			replaced := *r // Source.Unused compares the pointers
			s.records[name] = &replaced
		}
	}
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		i := slices.Index(s.writing, container)
		s.writing = slices.Delete(s.writing, i, i+1)
	}
}

// OpenSettled is OpenSource for a volume to which the daemon is not writing. It waits for a mount that fills the
// volume. Only the source's Containers can then write to the volume for as long as Unused returns true.
func (s *Store) OpenSettled(ctx context.Context, name string) (source Source, err error) {
	err = s.withRecord(ctx, name, func(*record) error {
		source, err = s.OpenSource(name)
		return err
	})
	s.mu.Lock()
	defer s.mu.Unlock()
	if slices.ContainsFunc(source.Containers, func(id string) bool { return slices.Contains(s.writing, id) }) {
		err = api.Errorf(api.Conflict, "docker cp is writing to a container that uses volume %s", name)
	}
	return source, err
}

// StandbyRound returns the number of the last round that sent a volume's data to a standby copy, or 0. A copy with a
// higher number has newer data than the volume.
func (s *Store) StandbyRound(name string) uint64 {
	if r := s.record(name); r != nil {
		return r.StandbyRound
	}
	return 0
}

// RecordStandbyRound raises the result of StandbyRound. The number is stored with the volume, so that restoring an
// older disk also restores an older number.
func (s *Store) RecordStandbyRound(ctx context.Context, name string, round uint64) error {
	return s.withRecord(ctx, name, func(r *record) error {
		if r == nil {
			return noSuchVolume(name)
		}
		_, err := s.change(r, func(r *record) { r.StandbyRound = max(r.StandbyRound, round) })
		return err
	})
}
