// Package plugins implements docker plugin for volume plugins. It installs plugins from images and keeps enabled
// plugins running, also after a node restart. It never sends volume requests to a plugin, which is the job of
// node/volume.
//
// Each plugin has a directory in Config.Dir that is named after the plugin's ID. The directory contains the plugin's
// record, root file system and log, and the mount point of its volumes. The plugin runs in a container with the same
// ID.
package plugins

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/plugin"

	"shoal/control/api"
	"shoal/internal/wait"
	"shoal/node/runtime"
	"shoal/node/volume"
)

// Config of a Store. All fields are required.
type Config struct {
	// Dir holds a directory for each plugin. SocketDir holds their sockets.
	Dir, SocketDir string
	Runtime        runtime.Runtime
	Kernel         Kernel
	// Volumes returns the volumes that a plugin has made. The plugin is in use while there are any.
	Volumes func(plugin string) []volume.Volume
	// Emit publishes an event of a plugin.
	Emit   func(action events.Action, id string, attributes map[string]string)
	Logger *slog.Logger
}

// Kernel mounts file systems.
type Kernel interface {
	volume.Kernel
	// ServedBelow returns the mount points at and below a directory whose file systems are served by a program (FUSE),
	// the newest first.
	ServedBelow(dir string) ([]string, error)
}

// Store has the plugins of a node. It is safe for concurrent use.
type Store struct {
	cfg Config
	ctx context.Context
	end context.CancelFunc
	wg  sync.WaitGroup
	// locks lets one operation at a time work on a plugin.
	locks *wait.Semaphores[string]

	mu      sync.Mutex
	records map[string]*record // by id
	// stops has a function for each enabled plugin. It returns once nobody starts the plugin again.
	stops map[string]func()
}

// Open returns a Store with the plugins of an earlier run. Start starts them.
func Open(cfg Config) (*Store, error) {
	s := &Store{
		cfg: cfg, locks: wait.NewSemaphores[string](1), records: map[string]*record{}, stops: map[string]func(){},
	}
	s.ctx, s.end = context.WithCancel(context.Background())
	if err := s.load(); err != nil {
		s.end()
		return nil, err
	}
	return s, nil
}

// Close stops the store. Plugins keep running.
func (s *Store) Close() {
	s.end()
	s.wg.Wait()
}

func (s *Store) all() []*record {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.SortedFunc(maps.Values(s.records), func(a, b *record) int { return cmp.Compare(a.Name, b.Name) })
}

// List returns all plugins, sorted by name.
func (s *Store) List() []plugin.Plugin {
	list := []plugin.Plugin{}
	for _, r := range s.all() {
		list = append(list, r.Plugin)
	}
	return list
}

// Get returns a plugin by its name, its id or the beginning of its id.
func (s *Store) Get(ref string) (plugin.Plugin, error) {
	r, err := s.find(ref)
	if err != nil {
		return plugin.Plugin{}, err
	}
	return r.Plugin, nil
}

// Installed returns the plugins for node/volume.
func (s *Store) Installed() []volume.Installed {
	var list []volume.Installed
	for _, r := range s.all() {
		list = append(list, volume.Installed{
			Name: r.Name, Enabled: r.Enabled, Socket: s.socket(r), RootFS: s.rootfs(r),
			Propagated: r.Config.PropagatedMount, PropagatedDir: filepath.Join(s.dir(r.ID), propagatedDir),
		})
	}
	return list
}

func (s *Store) find(ref string) (*record, error) {
	var found []*record
	for _, r := range s.all() {
		if r.ID == ref || r.Name == runtime.FamiliarRef(ref) {
			return r, nil
		}
		if ref != "" && strings.HasPrefix(r.ID, ref) {
			found = append(found, r)
		}
	}
	switch len(found) {
	case 0:
		return nil, api.Errorf(api.NotFound, "plugin %q not found", ref)
	case 1:
		return found[0], nil
	}
	return nil, api.Errorf(api.Invalid, "multiple plugins found for %q", ref)
}

// take finds a plugin, and waits until nobody else works on it.
func (s *Store) take(ctx context.Context, ref string) (r *record, unlock func(), err error) {
	if r, err = s.find(ref); err != nil {
		return nil, nil, err
	}
	if unlock, err = s.locks.Acquire(ctx, r.ID, 1); err != nil {
		return nil, nil, api.Errorf(api.Unavailable, "plugin %s is busy: another operation on it has not finished",
			r.Name)
	}
	if r, err = s.find(r.ID); err != nil { // it was removed meanwhile
		unlock()
		return nil, nil, err
	}
	return r, unlock, nil
}

func (s *Store) emit(action events.Action, r *record) {
	s.cfg.Emit(action, r.ID, map[string]string{"name": r.Name})
}

// maxNamed bounds the volumes that an error names.
const maxNamed = 3

// checkUnused returns an error if there are volumes of the plugin. It says who uses them.
func (s *Store) checkUnused(ctx context.Context, r *record) error {
	volumes := s.cfg.Volumes(r.Name)
	if len(volumes) == 0 {
		return nil
	}
	var texts []string
	for _, v := range volumes[:min(len(volumes), maxNamed)] {
		text := "it provides the volume " + v.Name
		if len(v.Containers) > 0 {
			text += ", which " + s.containerName(ctx, v.Containers[0]) + " uses"
		}
		texts = append(texts, text)
	}
	if more := len(volumes) - maxNamed; more > 0 {
		texts = append(texts, fmt.Sprintf("and %d more", more))
	}
	return api.Errorf(api.Conflict, "plugin %s is in use: %s. Remove its volumes first, or use --force", r.Name,
		strings.Join(texts, "; "))
}

// containerName returns the name of a container, or the beginning of its id if it has never been started.
func (s *Store) containerName(ctx context.Context, id string) string {
	if c, err := s.cfg.Runtime.Get(ctx, id); err == nil {
		return c.Name
	}
	return "container " + id[:min(len(id), 12)]
}

// Set changes settings of a disabled plugin, each given as NAME[.FIELD]=VALUE.
func (s *Store) Set(ctx context.Context, ref string, typed []string) error {
	r, unlock, err := s.take(ctx, ref)
	if err != nil {
		return err
	}
	defer unlock()
	if err := r.usable(); err != nil {
		return err
	}
	if r.Enabled {
		return api.Errorf(api.Conflict, "cannot set on an active plugin, disable plugin before setting")
	}
	all := r.Typed
	for _, text := range typed {
		all = withSetting(all, text)
	}
	settings, err := settingsOf(&r.Config, all)
	if err != nil {
		return err
	}
	_, err = s.change(r, func(r *record) { r.Typed, r.Settings = all, settings })
	return err
}
