package volume

import (
	"context"
	"errors"
	"io/fs"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/events"

	"shoal/control/api"
)

// Remove removes a volume with its data, unless a container refers to it. With force, a volume that does not exist is
// no error, and one whose plugin fails is forgotten.
func (s *Store) Remove(ctx context.Context, name string, force bool) error {
	unlock, err := s.lock(ctx, name)
	if err != nil {
		return err
	}
	defer unlock()
	if s.restriction(name).Locked {
		return errLocked(name)
	}
	r := s.record(name)
	if r == nil {
		r, err = s.unrecorded(ctx, name)
	}
	if err == nil && len(r.Containers) > 0 {
		return api.Errorf(api.Conflict, "remove %s: volume is in use - [%s]", name, strings.Join(r.Containers, ", "))
	}
	if err == nil {
		err = s.remove(ctx, r)
	}
	switch {
	case err == nil || !force:
		return err
	case api.KindOf(err) == api.NotFound || r != nil && r.Driver != api.LocalVolumeDriver:
		return s.forget(ctx, name)
	}
	return err
}

// unrecorded returns a record for a volume that only a plugin knows.
func (s *Store) unrecorded(ctx context.Context, name string) (*record, error) {
	v, err := s.plugins.get(ctx, name)
	if errors.Is(err, errNotThere) {
		return nil, noSuchVolume(name)
	}
	if err != nil {
		return nil, prefix("remove", name, err)
	}
	return &record{Name: name, Driver: v.Driver}, nil
}

// remove is called with the volume's lock held.
func (s *Store) remove(ctx context.Context, r *record) error {
	d, err := s.driver(r.Driver)
	if err != nil {
		return prefix("remove", r.Name, err)
	}
	_ = s.takeBack(ctx, d, r, slices.Concat(r.Mounts, r.Stale)) // no container refers to it, so nobody uses these
	if err := d.remove(ctx, r); errors.Is(err, errNotThere) {
		return errors.Join(noSuchVolume(r.Name), s.forget(ctx, r.Name))
	} else if err != nil {
		return prefix("remove", r.Name, err)
	}
	if err := s.forget(ctx, r.Name); err != nil {
		return err
	}
	s.cfg.Emit(events.ActionDestroy, r.Name, map[string]string{"driver": r.Driver})
	return nil
}

// Prune removes the plain volumes of the driver local to which no container refers and that match accepts. It returns
// their names and how many bytes they had. A bound volume stays, and so does a volume that a container begins to use
// meanwhile.
func (s *Store) Prune(ctx context.Context, match func(Volume) bool) (names []string, bytes uint64, err error) {
	for _, r := range s.all() {
		v := r.complete(Volume{})
		if r.Driver != api.LocalVolumeDriver || len(r.Options) > 0 || len(r.Containers) > 0 || r.damage != nil ||
			!match(v) || s.Bound(r.Name) {
			continue
		}
		if err := ctx.Err(); err != nil {
			break
		}
		size := sizeOf(s.local.data(r.Name))
		switch err := s.Remove(ctx, r.Name, false); api.KindOf(err) {
		case api.Conflict, api.NotFound: // somebody uses it now, or has removed it
		default:
			if err != nil {
				return names, bytes, err
			}
			names, bytes = append(names, r.Name), bytes+size
		}
	}
	s.cfg.Emit(events.ActionPrune, "", map[string]string{"reclaimed": strconv.FormatUint(bytes, 10)})
	return names, bytes, nil
}

// Plain returns the volumes whose data is in the store's own directory. Unlike List, it queries no plugin.
func (s *Store) Plain() (volumes []Volume) {
	for _, r := range s.all() {
		if r.Driver == api.LocalVolumeDriver && len(r.Options) == 0 && r.damage == nil {
			volumes = append(volumes, r.complete(Volume{Mountpoint: s.local.data(r.Name)}))
		}
	}
	return volumes
}

// Size returns how many bytes the files of a volume have, or -1 if only another server knows: that of a plugin, or of a
// mounted file system.
func (s *Store) Size(v Volume) int64 {
	if v.Driver != api.LocalVolumeDriver || len(v.Options) > 0 {
		return -1
	}
	return int64(sizeOf(s.local.data(v.Name)))
}

// sizeOf returns the size of all files below a directory, in bytes, as far as they can be read.
func sizeOf(dir string) (bytes uint64) {
	_ = filepath.WalkDir(dir, func(_ string, e fs.DirEntry, err error) error {
		if err != nil {
			return nil //nolint:nilerr // the removal will tell
		}
		if info, err := e.Info(); err == nil && info.Mode().IsRegular() {
			bytes += uint64(info.Size())
		}
		return nil
	})
	return bytes
}
