package plugins

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/moby/moby/api/types/plugin"

	"shoal/control/api"
	"shoal/internal/durable"
	"shoal/node/runtime"
	"shoal/node/volume"
)

// record is what the node keeps on disk about a plugin. A record is replaced, never changed.
type record struct {
	plugin.Plugin
	// Typed has what users have set, as they typed it.
	Typed []string `json:",omitempty"`
	// Files is the name of the directory with the plugin's files.
	Files string

	// damage is set if the record cannot be read. Such a plugin can only be removed.
	damage error
}

const (
	recordFile = "plugin.json"
	// propagatedDir is the directory with the volumes that a plugin mounts.
	propagatedDir = "propagated-mount"
	// unfinishedPrefix begins the name of a plugin's directory while it is made or deleted.
	unfinishedPrefix = "."
	// filesPrefix begins the name of a directory with the files of a plugin.
	filesPrefix = "rootfs-"
	// idLength is the length of a plugin's id, in hexadecimal digits.
	idLength = 64
)

// newFiles returns a name for a directory with the files of a plugin.
func newFiles() string { return filesPrefix + runtime.NewID()[:8] }

func (s *Store) dir(id string) string { return filepath.Join(s.cfg.Dir, id) }

func (s *Store) rootfs(r *record) string { return filepath.Join(s.dir(r.ID), r.Files) }

// socketDir is the directory in which a plugin makes its socket. Its path is short, because that of a socket must be.
func (s *Store) socketDir(r *record) string { return filepath.Join(s.cfg.SocketDir, r.ID[:12]) }

func (s *Store) socket(r *record) string {
	return filepath.Join(s.socketDir(r), r.Config.Interface.Socket)
}

func write(dir string, r *record) error {
	if err := durable.WriteJSON(filepath.Join(dir, recordFile), r); err != nil {
		return fmt.Errorf("save the record of plugin %s: %w", r.Name, err)
	}
	return nil
}

// change stores an edited copy of a record and returns it. The caller holds the plugin's lock.
func (s *Store) change(r *record, edit func(*record)) (*record, error) {
	next := *r
	edit(&next)
	if err := write(s.dir(r.ID), &next); err != nil {
		return r, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.records[r.ID] = &next
	return &next, nil
}

// load reads the records, and deletes what an interrupted installation or removal has left.
func (s *Store) load() error {
	entries, err := os.ReadDir(s.cfg.Dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("list the plugins: %w", err)
	}
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), unfinishedPrefix) {
			if err := s.deleteTree(filepath.Join(s.cfg.Dir, e.Name())); err != nil {
				s.cfg.Logger.Warn("failed to clean up a removed plugin", "error", err)
			}
			continue
		}
		if !e.IsDir() || len(e.Name()) != idLength {
			continue
		}
		r := s.read(e.Name())
		if r.damage != nil {
			s.cfg.Logger.Error("failed to load a plugin: remove it and install it again", "plugin", r.Name,
				"error", r.damage)
		}
		s.records[r.ID] = r
		s.sweepFiles(r)
	}
	return nil
}

// sweepFiles deletes the files of another version of a plugin, which an interrupted upgrade has left.
func (s *Store) sweepFiles(r *record) {
	found, err := filepath.Glob(filepath.Join(s.dir(r.ID), filesPrefix+"*"))
	for _, dir := range found {
		if r.damage == nil && dir != s.rootfs(r) {
			err = errors.Join(err, s.deleteTree(dir))
		}
	}
	if err != nil {
		s.cfg.Logger.Warn("failed to clean up the previous version of an upgraded plugin",
			"plugin", r.Name, "error", err)
	}
}

func (s *Store) read(id string) *record {
	r := &record{}
	err := durable.ReadJSON(filepath.Join(s.dir(id), recordFile), r, func() error {
		if r.ID != id || !filepath.IsLocal(r.Files) {
			return fmt.Errorf("the saved state belongs to plugin %q", r.ID)
		}
		return nil
	})
	if err != nil {
		r = &record{damage: err}
		r.ID, r.Name = id, id[:12]
	}
	return r
}

// usable returns an error for a plugin that can only be removed.
func (r *record) usable() error {
	if r.damage == nil {
		return nil
	}
	return api.Errorf(api.Internal, "the configuration of plugin %s is damaged: %w: remove the plugin and install it "+
		"again", r.Name,
		r.damage)
}

func (s *Store) deleteTree(dir string) error { return volume.DeleteTree(s.ctx, s.cfg.Kernel, dir) }
