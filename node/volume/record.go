package volume

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"shoal/control/api"
	"shoal/control/api/validate"
	"shoal/internal/durable"
	"shoal/internal/redact"
)

// record is what the node keeps on disk about a volume.
type record struct {
	Name, Driver    string
	Options, Labels map[string]string `json:",omitempty"`
	CreatedAt       time.Time
	// Containers refer to the volume.
	Containers []string `json:",omitempty"`
	// Mounts are the ids under which the volume is mounted. Stale are those that the driver has not taken back yet.
	Mounts []string `json:",omitempty"`
	Stale  []string `json:",omitempty"`
	// Move is the ID of the move that has copied the volume from or to this node, if nothing has mounted it since.
	Move string `json:",omitempty"`
	// Received is set if a move or an import has created the volume.
	Received bool `json:",omitempty"`
	// Failover is the ID of the move that has created the volume from a standby copy.
	Failover string `json:",omitempty"`
	// StandbyRound is the number of the last round that sent the volume's data to a standby copy.
	StandbyRound uint64 `json:",omitempty"`
	// Filesystem is the type of the file system that stores the directory of a volume with the option o=bind.
	Filesystem string `json:",omitempty"`

	// damage is set if the record cannot be read. Nobody knows the options of such a volume, so it is never mounted.
	damage error
}

const (
	recordFile = "volume.json"
	dataDir    = "_data"
	// removedPrefix begins the name of a volume's directory while it is deleted. No volume's directory begins so.
	removedPrefix = ".removed-"
	// maxFileName is the longest name of a file on Linux, in bytes.
	maxFileName = 255
)

// check returns an error unless a new volume may have the record's name and options.
func (r *record) check() error {
	if r.Name == "" || len(dirName(r.Name)) > maxFileName {
		return api.Errorf(api.Invalid, "a volume name must be 1 to %d bytes long", maxFileName)
	}
	if err := validate.VolumeName(r.Driver, r.Name); err != nil {
		return err
	}
	return validate.VolumeOptions(r.Driver, r.Options)
}

// conflict returns an error if the volume is not the one that is wanted. A request without driver or options accepts
// those of the volume. Labels are those that the volume was made with.
func (r *record) conflict(want Spec) error {
	switch {
	case r.damage != nil:
		return api.Errorf(api.Internal, "the options of volume %s are damaged: %w: remove the volume and create it "+
			"again", r.Name,
			r.damage)
	case want.Driver != "" && want.Driver != r.Driver:
		return api.Errorf(api.Conflict, "create %s: driver '%s' already has volume '%s': volume name must be unique",
			r.Name, r.Driver, r.Name)
	case len(want.Options) > 0 && !maps.Equal(want.Options, r.Options):
		return api.Errorf(api.Conflict, "create %s: the volume already exists on this node with different options "+
			"(%s): use another name, or back up its data and remove it with docker volume rm %s",
			r.Name, r.optionText(), r.Name)
	}
	return nil
}

// optionText returns the volume's options, without those that may contain a password.
func (r *record) optionText() string {
	if len(r.Options) == 0 {
		return "none"
	}
	var list []string
	for _, name := range slices.Sorted(maps.Keys(r.Options)) {
		if r.Driver == api.LocalVolumeDriver && name != "o" {
			list = append(list, name+"="+redact.Text(r.Options[name], nil))
		} else {
			list = append(list, name)
		}
	}
	return strings.Join(list, ", ")
}

// complete adds what the record knows to what the driver says about the volume.
func (r *record) complete(v Volume) Volume {
	v.Name, v.Driver, v.Options, v.Labels, v.Containers = r.Name, r.Driver, r.Options, r.Labels, r.Containers
	if v.CreatedAt.IsZero() {
		v.CreatedAt = r.CreatedAt
	}
	if v.Scope == "" {
		v.Scope = "local"
	}
	return v
}

// dirName returns the name of a volume's directory. Plugins allow names that no file can have.
func dirName(name string) string {
	escaped := url.PathEscape(name)
	if strings.HasPrefix(escaped, ".") {
		escaped = "%2E" + escaped[1:]
	}
	return escaped
}

func (s *Store) dir(name string) string { return filepath.Join(s.cfg.Dir, dirName(name)) }

func (s *Store) record(name string) *record {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.records[name]
}

func (s *Store) all() []*record {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Values(s.records))
}

// put stores a record, first on disk and then in memory. The caller holds the volume's lock.
func (s *Store) put(r *record) error {
	err := durable.MkdirAll(s.dir(r.Name), 0o701)
	if err == nil {
		err = durable.WriteJSON(filepath.Join(s.dir(r.Name), recordFile), r)
	}
	if err != nil {
		return fmt.Errorf("save the record of volume %s: %w", r.Name, err)
	}
	s.setRecord(r.Name, r)
	return nil
}

// change stores an edited copy of a record and returns it. The caller holds the volume's lock.
func (s *Store) change(r *record, edit func(*record)) (*record, error) {
	next := *r
	next.Containers, next.Mounts, next.Stale = slices.Clone(r.Containers), slices.Clone(r.Mounts), slices.Clone(r.Stale)
	edit(&next)
	return &next, s.put(&next)
}

// reduce is change for containers and mounts that are gone. If the disk refuses the record, only the next start of the
// node has to find that out again. The caller holds the volume's lock.
func (s *Store) reduce(r *record, edit func(*record)) *record {
	next, err := s.change(r, edit)
	if err != nil {
		s.cfg.Logger.Warn("failed to save the record of a volume", "error", err)
		s.setRecord(next.Name, next)
	}
	return next
}

// forget deletes the volume's directory with its record and data. After a power cut the volume is there as a whole or
// not at all. The caller holds the volume's lock.
func (s *Store) forget(ctx context.Context, name string) error {
	// What is mounted here belongs to a server, a disk or another directory, and must not be deleted with the volume.
	if err := UnmountBelow(ctx, s.cfg.Kernel, s.dir(name)); err != nil {
		return fmt.Errorf("delete the directory of volume %s: %w", name, err)
	}
	aside := filepath.Join(s.cfg.Dir, removedPrefix+dirName(name))
	err := DeleteTree(ctx, s.cfg.Kernel, aside)
	if err == nil {
		err = durable.Rename(s.dir(name), aside)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("delete the directory of volume %s: %w", name, err)
	}
	s.setRecord(name, nil)
	return DeleteTree(ctx, s.cfg.Kernel, aside)
}

// load reads the records, and deletes what interrupted removals and transfers have left.
func (s *Store) load() error {
	entries, err := os.ReadDir(s.cfg.Dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("list the volumes: %w", err)
	}
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), removedPrefix) || strings.HasPrefix(e.Name(), incomingPrefix) {
			if err := DeleteTree(context.Background(), s.cfg.Kernel, filepath.Join(s.cfg.Dir, e.Name())); err != nil {
				s.cfg.Logger.Warn("failed to clean up a removed volume", "error", err)
			}
			continue
		}
		if !e.IsDir() || e.Name() == standbyDir {
			continue
		}
		r := s.read(e)
		if r.damage != nil {
			s.cfg.Logger.Error("failed to load a volume, which cannot be used until it is removed",
				"volume", r.Name, "error", r.damage)
		}
		if r.Filesystem == "" { // earlier versions did not record it
			r.Filesystem = s.filesystemOf(r)
		}
		s.records[r.Name] = r
	}
	return nil
}

// ofContainer matches the names that earlier versions gave to anonymous volumes. They begin with the container's id.
var ofContainer = regexp.MustCompile(`^([0-9a-f]{64})-`)

// read returns the record in a volume's directory. Earlier versions wrote none: all their volumes were plain
// directories.
func (s *Store) read(e fs.DirEntry) *record {
	r, found := &record{Name: e.Name(), Driver: api.LocalVolumeDriver}, &record{}
	err := durable.ReadJSON(filepath.Join(s.cfg.Dir, e.Name(), recordFile), found, func() error {
		if found.Move != "" && found.Name != e.Name() && strings.Contains(e.Name(), api.OldCopyMark) {
			found.rename(e.Name()) // RenameMarked was interrupted
		}
		if dirName(found.Name) != e.Name() {
			return fmt.Errorf("the saved state belongs to volume %q", found.Name)
		}
		return nil
	})
	if errors.Is(err, fs.ErrNotExist) {
		if info, err := e.Info(); err == nil {
			r.CreatedAt = info.ModTime().UTC()
		}
		if id := ofContainer.FindStringSubmatch(r.Name); id != nil {
			r.Labels, r.Containers = map[string]string{AnonymousLabel: ""}, []string{id[1]}
		}
		return r
	}
	if err != nil {
		r.damage = fmt.Errorf("read the record of volume %s: %w", r.Name, err)
		return r
	}
	return found
}
