// Package volume owns the volumes of a node. It saves their records on disk, mounts the volumes of the local driver,
// and calls volume plugins. It refers to containers and tasks only by ID, and never reads or changes them.
//
// Each volume has a directory in Config.Dir that is named after the volume. The directory contains the record and, for
// the local driver, the data in _data. A plugin is the source of truth for its volumes. Their records only add what
// plugins do not store, such as labels.
package volume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/moby/moby/api/types/events"

	"shoal/control/api"
	"shoal/internal/wait"
)

// AnonymousLabel marks the volumes that nobody has named. They are removed with the container that they were made for.
const AnonymousLabel = "com.docker.volume.anonymous"

// Volume is a volume of this node.
type Volume struct {
	Name, Driver    string
	Options, Labels map[string]string
	// Mountpoint is the path of the data on this node. It may be "" for a volume of a plugin that is not mounted.
	Mountpoint string
	// CreatedAt is zero if the driver does not tell.
	CreatedAt time.Time
	// Scope is local, or global for a volume that a plugin has on every node.
	Scope string
	// Status is what a plugin tells about the volume besides.
	Status map[string]any
	// Containers are the ids of the containers that refer to the volume. It cannot be removed while there is one.
	Containers []string
}

// Spec says which volume is wanted.
type Spec struct {
	Name string
	// Driver is the name of the driver, "" for that of an existing volume, or else local.
	Driver string
	// Options are for the driver. Without any, an existing volume is used whatever its options are.
	Options, Labels map[string]string
}

// Kernel mounts file systems.
type Kernel interface {
	// Mount mounts device at target. options are separated by commas, as for mount(8).
	Mount(ctx context.Context, device, target, kind, options string) error
	// Unmount removes the topmost mount at target. It returns nil if there is none.
	Unmount(ctx context.Context, target string) error
	Mounted(target string) (bool, error)
	// MountsBelow returns the mount points at and below a directory, the newest first.
	MountsBelow(dir string) ([]string, error)
	// Filesystems returns the type of the topmost file system at each mount point.
	Filesystems() (map[string]string, error)
}

// PluginTimeout is how long Docker waits for a plugin that does not run.
const PluginTimeout = 30 * time.Second

// Config of a Store. Dir, Kernel, Plugins and Logger are required.
type Config struct {
	// Dir holds a directory for each volume.
	Dir    string
	Kernel Kernel
	// Plugins are the directories in which volume plugins register.
	Plugins PluginDirs
	// Installed returns the plugins that the node runs itself. It may be nil.
	Installed func() []Installed
	// PluginTimeout is how long whoever needs a volume waits for its plugin to start.
	PluginTimeout time.Duration
	// Emit publishes an event of a volume.
	Emit func(action events.Action, name string, attributes map[string]string)
	// Restriction returns what the managers have decided about a volume.
	Restriction func(name string) Restriction
	// InventoryChanged is called after a volume was added or removed.
	InventoryChanged func()
	Logger           *slog.Logger
}

// Store has the volumes of a node. It is safe for concurrent use.
type Store struct {
	cfg     Config
	local   *local
	plugins *plugins
	// locks lets one operation at a time work on the volumes of one name.
	locks *wait.Semaphores[string]

	mu sync.Mutex
	// records are replaced, never changed.
	records map[string]*record
	// inventory caches the result of Inventory, which every heartbeat needs.
	inventory *api.VolumeInventory
	// writing contains a container ID for each BeginWrite that has not ended.
	writing []string
}

// driver makes, mounts and removes volumes. Every method that asks a plugin ends with ctx.
type driver interface {
	create(ctx context.Context, r *record) error
	remove(ctx context.Context, r *record) error
	// mount makes the volume available and returns its path. again is true if an earlier run of the node may have
	// mounted it under the same id.
	mount(ctx context.Context, r *record, id string, again bool) (path string, err error)
	// unmount takes back the mount of an id. last is true if the volume has no other mounts.
	unmount(ctx context.Context, r *record, id string, last bool) error
	// get returns errNotThere if the driver has no such volume. Any other error tells nothing about the volume.
	get(ctx context.Context, name string) (Volume, error)
}

// errNotThere is a driver's answer that it has no such volume.
var errNotThere = errors.New("no such volume")

// Open returns a Store with the volumes of an earlier run.
func Open(cfg Config) (*Store, error) {
	if cfg.Emit == nil {
		cfg.Emit = func(events.Action, string, map[string]string) {}
	}
	s := &Store{
		cfg: cfg, plugins: newPlugins(cfg.Plugins, cfg.Installed), locks: wait.NewSemaphores[string](1),
		records: map[string]*record{},
	}
	s.local = &local{dir: cfg.Dir, kernel: cfg.Kernel}
	if err := s.load(); err != nil {
		return nil, err
	}
	return s, nil
}

// lock waits until nobody else works on the volume.
func (s *Store) lock(ctx context.Context, name string) (unlock func(), err error) {
	unlock, err = s.locks.Acquire(ctx, name, 1)
	if err != nil {
		return nil, api.Errorf(api.Unavailable, "volume %s is busy: another operation on it has not finished", name)
	}
	return unlock, nil
}

func (s *Store) driver(name string) (driver, error) {
	if name == "" || name == api.LocalVolumeDriver {
		return s.local, nil
	}
	return s.plugins.find(name)
}

// awaitPlugin repeats work while the volume's plugin does not run. Plugins may start beside the node, and later than
// the tasks that need them.
func (s *Store) awaitPlugin(ctx context.Context, work func() error) error {
	away := func(err error) bool {
		_, away := errors.AsType[notRunning](err)
		return away
	}
	return wait.Retry(ctx, s.cfg.PluginTimeout, away, work)
}

// Create makes a volume, or returns the existing one if it is as specified.
func (s *Store) Create(ctx context.Context, spec Spec) (v Volume, err error) {
	err = s.awaitPlugin(ctx, func() error {
		v, err = s.createOnce(ctx, spec)
		return err
	})
	return v, err
}

func (s *Store) createOnce(ctx context.Context, spec Spec) (Volume, error) {
	unlock, err := s.lock(ctx, spec.Name)
	if err != nil {
		return Volume{}, err
	}
	defer unlock()
	r, err := s.ensure(ctx, spec)
	if err != nil {
		return Volume{}, err
	}
	return s.describe(ctx, r)
}

// ensure returns the record of the volume, and first makes the volume if it does not exist. The caller holds the
// volume's lock.
func (s *Store) ensure(ctx context.Context, spec Spec) (*record, error) {
	r := s.record(spec.Name)
	spec.Driver = s.plugins.fullName(spec.Driver)
	if r != nil && s.plugins.fullName(r.Driver) == spec.Driver {
		spec.Driver = r.Driver
	}
	if r == nil {
		r = &record{Name: spec.Name, Driver: spec.Driver, Options: spec.Options, Labels: spec.Labels}
		if r.Driver == "" {
			var err error
			if r.Driver, err = s.driverOf(ctx, spec); err != nil {
				return nil, err
			}
		}
		return s.create(ctx, r)
	}
	if err := r.conflict(spec); err != nil {
		return nil, err
	}
	d, err := s.driver(r.Driver)
	if err != nil {
		return nil, prefix("create", r.Name, err)
	}
	// A plugin may have lost or removed the volume since. Then the record is only a memory of it.
	switch _, err := d.get(ctx, r.Name); {
	case errors.Is(err, errNotThere):
		again := &record{
			Name: r.Name, Driver: r.Driver, Options: r.Options, Labels: r.Labels, Containers: r.Containers,
		}
		if len(spec.Options) > 0 {
			again.Options = spec.Options
		}
		return s.create(ctx, again)
	case err != nil:
		return nil, prefix("create", r.Name, err)
	}
	return r, nil
}

// driverOf returns the driver of a volume for which nobody names one: the plugin that has a volume of that name, or
// else local.
func (s *Store) driverOf(ctx context.Context, spec Spec) (string, error) {
	if _, anonymous := spec.Labels[AnonymousLabel]; anonymous || len(spec.Options) > 0 {
		return api.LocalVolumeDriver, nil
	}
	v, err := s.plugins.get(ctx, spec.Name)
	if errors.Is(err, errNotThere) {
		return api.LocalVolumeDriver, nil
	}
	if err != nil {
		return "", api.Errorf(api.KindOf(err), "create %s: cannot check whether a plugin already has this volume, so "+
			"specify its driver (such as local): %w", spec.Name, err)
	}
	return v.Driver, nil
}

// create makes the volume of a new record, unless its plugin has it already.
func (s *Store) create(ctx context.Context, r *record) (*record, error) {
	err := r.check()
	if err != nil {
		return nil, prefix("create", r.Name, err)
	}
	d, err := s.driver(r.Driver)
	if err != nil {
		return nil, prefix("create", r.Name, err)
	}
	r.CreatedAt = time.Now().UTC()
	have, err := d.get(ctx, r.Name)
	if errors.Is(err, errNotThere) {
		err = d.create(ctx, r)
	} else if err == nil && !have.CreatedAt.IsZero() {
		r.CreatedAt = have.CreatedAt
	}
	if err != nil {
		return nil, prefix("create", r.Name, err)
	}
	r.Filesystem = s.filesystemOf(r)
	if err := s.put(r); err != nil {
		return nil, err
	}
	s.cfg.Emit(events.ActionCreate, r.Name, map[string]string{"driver": r.Driver})
	return r, nil
}

// Get returns a volume, including one that only a plugin knows.
func (s *Store) Get(ctx context.Context, name string) (Volume, error) {
	unlock, err := s.lock(ctx, name)
	if err != nil {
		return Volume{}, err
	}
	defer unlock()
	if r := s.record(name); r != nil {
		return s.describe(ctx, r)
	}
	v, err := s.plugins.get(ctx, name)
	if errors.Is(err, errNotThere) {
		return v, noSuchVolume(name)
	}
	if err != nil {
		return v, prefix("get", name, err)
	}
	return v, nil
}

// Has reports whether the node has a record of the volume. A volume that only its plugin knows has none.
func (s *Store) Has(name string) bool { return s.record(name) != nil }

func noSuchVolume(name string) error { return api.Errorf(api.NotFound, "get %s: no such volume", name) }

// describe joins the record and what the driver says.
func (s *Store) describe(ctx context.Context, r *record) (Volume, error) {
	d, err := s.driver(r.Driver)
	if err != nil {
		return Volume{}, prefix("get", r.Name, err)
	}
	v, err := d.get(ctx, r.Name)
	if errors.Is(err, errNotThere) {
		return Volume{}, noSuchVolume(r.Name)
	}
	if err != nil {
		return Volume{}, prefix("get", r.Name, err)
	}
	return r.complete(v), nil
}

// List returns all volumes, sorted by name, and a warning for each plugin that does not answer. The volumes of such a
// plugin are those of the records. List changes no record.
func (s *Store) List(ctx context.Context) (all []Volume, warnings []string) {
	drivers := s.plugins.all()
	answers := make([]answer, len(drivers))
	var asked sync.WaitGroup
	for i, d := range drivers {
		asked.Go(func() { answers[i].volumes, answers[i].err = d.list(ctx) })
	}
	asked.Wait()
	found, answered := map[string]Volume{}, map[string]bool{}
	for i, d := range drivers {
		if err := answers[i].err; errors.Is(err, errNotForVolumes) {
			continue
		} else if err != nil {
			warnings = append(warnings, fmt.Sprintf("list %s: %v", d.name, err))
			continue
		}
		answered[d.name] = true
		for _, v := range answers[i].volumes {
			found[v.Name] = v
		}
	}
	for _, r := range s.all() {
		v, there := found[r.Name]
		switch {
		case there && v.Driver == r.Driver:
			found[r.Name] = r.complete(v)
		case r.Driver == api.LocalVolumeDriver:
			found[r.Name] = r.complete(s.local.volume(r.Name))
		case !answered[r.Driver]: // the plugin is away
			found[r.Name] = r.complete(Volume{})
		}
	}
	slices.Sort(warnings)
	return slices.SortedFunc(maps.Values(found), byName), warnings
}

type answer struct {
	volumes []Volume
	err     error
}

// Drivers returns the names of the volume drivers that this node has now, sorted. It leaves out plugins that do not
// answer before ctx ends.
func (s *Store) Drivers(ctx context.Context) []string {
	plugins := s.plugins.all()
	serves := make([]bool, len(plugins))
	var asked sync.WaitGroup
	for i, p := range plugins {
		asked.Go(func() { serves[i] = p.activate(ctx) == nil })
	}
	asked.Wait()
	names := []string{api.LocalVolumeDriver}
	for i, p := range plugins {
		if serves[i] {
			names = append(names, p.name)
		}
	}
	slices.Sort(names)
	return names
}

// VolumesOf returns the volumes that a driver has made on this node, sorted by name, as their records have them.
func (s *Store) VolumesOf(driver string) (volumes []Volume) {
	for _, r := range s.all() {
		if s.plugins.fullName(r.Driver) == driver {
			volumes = append(volumes, r.complete(Volume{}))
		}
	}
	slices.SortFunc(volumes, byName)
	return volumes
}

func byName(a, b Volume) int { return cmp.Compare(a.Name, b.Name) }

// ReadyDrivers returns the names of the volume drivers that have answered, sorted. It does not wait: a plugin that has
// just come is asked meanwhile. hasPlugins reports whether any plugin has registered.
func (s *Store) ReadyDrivers() (names []string, hasPlugins bool) {
	names = []string{api.LocalVolumeDriver}
	for _, p := range s.plugins.all() {
		hasPlugins = true
		if p.ready() {
			names = append(names, p.name)
		}
	}
	slices.Sort(names)
	return names, hasPlugins
}

// prefix adds Docker's prefix to the error of an operation. It keeps the error's kind.
func prefix(what, name string, err error) error {
	return api.Errorf(api.KindOf(err), "%s %s: %w", what, name, err)
}
