// Package csi implements the node's side of cluster volumes. It discovers the node's Container Storage Interface (CSI)
// drivers, retries the calls that the managers request (api.ClusterVolume.CallsOn) until they succeed, and mounts
// volumes for tasks. It makes no decisions about volumes and saves no records. The managers store the volumes, and the
// directories in Config.Dir show which tasks use them:
//
//	NAME.sock                the socket of the driver NAME
//	volumes/ID/staging       where the driver mounts the volume ID for the node
//	volumes/ID/TASK-TARGET   the directory of one task's mount, with the mount point "mount"
package csi

import (
	"cmp"
	"context"
	"encoding/json"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/validate"
	"shoal/internal/wait"
)

// Kernel tells what is mounted.
type Kernel interface {
	Mounted(target string) (bool, error)
	// Unmount removes the topmost mount at target. It returns nil if there is none.
	Unmount(ctx context.Context, target string) error
}

// Config of a Store. All fields are required.
type Config struct {
	// Dir holds the drivers' sockets, and what they mount. A driver that runs as a container needs the whole of it, at
	// the same path and with the propagation rshared.
	Dir    string
	Kernel Kernel
	// Changed is called when Describe or Results would return something new.
	Changed func()
	Logger  *slog.Logger
}

// Store has the cluster volumes that this node must know. It is safe for concurrent use.
type Store struct {
	cfg      Config
	timeouts timeouts
	drivers  *drivers
	// locks lets one operation at a time mount or unmount a volume.
	locks *wait.Semaphores[string]

	mu sync.Mutex
	// base is the context of the calls.
	base     context.Context
	assigned assigned
	// renewed is closed and replaced with each assignment.
	renewed chan struct{}
	// running ends the attempts at a call. results holds the outcomes so far.
	running map[api.VolumeCall]context.CancelFunc
	results map[api.VolumeCall]api.VolumeResult
}

// assigned is what the managers have told this node. It is replaced, never changed.
type assigned struct {
	// nodeID is "" until the managers have told anything in this run.
	nodeID  string
	volumes map[string]*api.ClusterVolume
	secrets map[string]*api.Secret
}

// New returns a Store without volumes.
func New(cfg Config) *Store { return newStore(cfg, defaultTimeouts) }

func newStore(cfg Config, t timeouts) *Store {
	return &Store{
		cfg: cfg, timeouts: t,
		drivers: &drivers{
			dir: cfg.Dir, timeouts: t, log: cfg.Logger, changed: cfg.Changed, byName: map[string]*socket{},
		},
		locks: wait.NewSemaphores[string](1), renewed: make(chan struct{}),
		running: map[api.VolumeCall]context.CancelFunc{}, results: map[api.VolumeCall]api.VolumeResult{},
	}
}

// Describe adds the node's storage drivers to its description.
func (s *Store) Describe(node *swarm.NodeDescription) { s.drivers.describe(node) }

// resultsMax is how many results a node reports at a time, and resultsBytes how large they may be together. The
// managers refuse a node's description that is larger than validate.ReportedObjectMax.
const (
	resultsMax   = 64
	resultsBytes = validate.ReportedObjectMax / 2
)

// Results returns the outcome of the calls that the managers want, in a fixed order, without those that were not
// answered yet. If there are too many, those that have succeeded come first: the managers then want others.
func (s *Store) Results() []api.VolumeResult {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := slices.SortedFunc(maps.Values(s.results), func(a, b api.VolumeResult) int {
		return cmp.Or(min(len(a.Error), 1)-min(len(b.Error), 1), cmp.Compare(a.Volume, b.Volume),
			cmp.Compare(a.Action, b.Action), cmp.Compare(a.Node, b.Node), cmp.Compare(a.Number, b.Number))
	})
	all = all[:min(len(all), resultsMax)]
	size := 0
	for i, r := range all {
		raw, err := json.Marshal(r)
		if size += len(raw); err != nil || size > resultsBytes {
			return all[:i]
		}
	}
	return all
}

// Assign tells the volumes that this node must know, with the secrets for their drivers, by id. The caller does not
// change the maps any more. Driver calls that follow from them are made in the background, until ctx ends.
func (s *Store) Assign(ctx context.Context, nodeID string, volumes map[string]*api.ClusterVolume,
	secrets map[string]*api.Secret) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if ctx == s.base && maps.Equal(volumes, s.assigned.volumes) && maps.Equal(secrets, s.assigned.secrets) {
		return
	}
	if ctx != s.base { // the calls of the earlier one have ended
		s.base = ctx
		clear(s.running)
	}
	s.assigned = assigned{nodeID, volumes, secrets}
	close(s.renewed)
	s.renewed = make(chan struct{})
	wanted := map[api.VolumeCall]bool{}
	for _, v := range volumes {
		for _, call := range v.CallsOn(nodeID) {
			wanted[call] = true
			if _, known := s.results[call]; s.running[call] == nil && (!known || s.results[call].Error != "") {
				s.start(ctx, call)
			}
		}
	}
	for call, cancel := range s.running {
		if !wanted[call] {
			cancel()
			delete(s.running, call)
		}
	}
	maps.DeleteFunc(s.results, func(call api.VolumeCall, _ api.VolumeResult) bool { return !wanted[call] })
	s.sweep(ctx)
}

// sweep takes away what is left of volumes that the managers have forgotten, see forget.
func (s *Store) sweep(ctx context.Context) {
	entries, err := os.ReadDir(s.volumesDir())
	if err != nil {
		return // no volume was ever mounted
	}
	for _, e := range entries {
		if s.assigned.volumes[e.Name()] == nil {
			go s.forget(ctx, e.Name())
		}
	}
}

// volume returns the newest version of a volume, nil if this node does not know it, and a channel that is closed when
// that may have changed.
func (s *Store) volume(id string) (v *api.ClusterVolume, told assigned, renewed <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.assigned.volumes[id], s.assigned, s.renewed
}

func (s *Store) volumesDir() string           { return filepath.Join(s.cfg.Dir, "volumes") }
func (s *Store) volumeDir(id string) string   { return filepath.Join(s.volumesDir(), id) }
func (s *Store) stagingPath(id string) string { return filepath.Join(s.volumeDir(id), staging) }
