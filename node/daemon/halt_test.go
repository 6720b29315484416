package daemon

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/swarm"

	"shoal/internal/durable"
	"shoal/node/agent"
	"shoal/node/containers"
	"shoal/node/runtime"
	"shoal/node/runtime/fake"
	"shoal/node/volume"
)

// listing is a runtime whose list may fail or lack containers.
type listing struct {
	*fake.Runtime
	err   error
	empty bool
}

func (l *listing) List(ctx context.Context) ([]runtime.Status, error) {
	if l.err != nil || l.empty {
		return nil, l.err
	}
	return l.Runtime.List(ctx)
}

// sweeper is what sweepVolumes needs of a node, with an anonymous volume of one container.
type sweeper struct {
	*Daemon
	t       *testing.T
	dir     string
	id      string
	runtime *listing
}

func newSweeper(t *testing.T) *sweeper {
	s := &sweeper{t: t, dir: t.TempDir(), id: strings.Repeat("ab", 32)}
	s.runtime = &listing{Runtime: fake.New(fake.Config{Images: []string{"web"}})}
	s.open()
	if err := s.volumes.Refer(t.Context(), volume.Spec{}, s.id, "/data"); err != nil {
		t.Fatal(err)
	}
	return s
}

// open starts the node's parts again, with what is on disk.
func (s *sweeper) open() {
	s.t.Helper()
	logger := slog.New(slog.DiscardHandler)
	s.Daemon = &Daemon{}
	s.containers = agent.NewContainers(s.runtime, func(events.Action, string, map[string]string) {})
	var err error
	s.volumes, err = volume.Open(volume.Config{
		Dir: filepath.Join(s.dir, "volumes"), Kernel: &volume.Machine{}, Logger: logger,
	})
	if err != nil {
		s.t.Fatal(err)
	}
	s.standalone, err = containers.Open(containers.Config{
		Dir: filepath.Join(s.dir, "standalone"), Runtime: s.containers, Volumes: s.volumes,
		Cluster: func() containers.Cluster { return nil }, Refresh: func() {}, Logger: logger,
	})
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(s.standalone.Close)
}

func (s *sweeper) record() string { return filepath.Join(s.dir, "standalone", s.id, "container.json") }

func (s *sweeper) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// TestSweepVolumes: a node that starts deletes no data, and keeps the volumes of containers that may exist in use.
func TestSweepVolumes(t *testing.T) {
	created := func(s *sweeper) { // by an earlier version, which gave it files with its first start only
		r := &containers.Record{ID: s.id, Name: "db", Request: containers.Request{
			Spec: swarm.ContainerSpec{Image: "removed meanwhile", Args: []string{"run"}}}}
		s.must(os.MkdirAll(filepath.Dir(s.record()), 0o700))
		s.must(durable.WriteJSON(s.record(), r))
	}
	for _, tt := range []struct {
		name   string
		before func(*sweeper)
		used   bool
		fails  bool
	}{
		{"no such container", func(*sweeper) {}, false, false},
		{"not started yet", created, true, false},
		{"damaged record", func(s *sweeper) {
			created(s)
			s.must(os.WriteFile(s.record(), []byte("{"), 0o600))
		}, false, false},
		{"ended, without files", func(s *sweeper) {
			s.must(s.runtime.Restore(t.Context(), runtime.Status{ID: s.id, State: runtime.Exited}))
		}, true, false},
		{"incomplete list", func(s *sweeper) { created(s); s.runtime.empty = true }, true, false},
		{"no list", func(s *sweeper) { s.runtime.err = errors.New("away") }, true, true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := newSweeper(t)
			tt.before(s)
			s.open()
			if err := s.sweepVolumes(t.Context()); (err != nil) != tt.fails {
				t.Error(err)
			}
			left, _ := s.volumes.List(t.Context())
			if len(left) != 1 || (len(left[0].Containers) > 0) != tt.used {
				t.Errorf("volumes %+v", left)
			}
		})
	}
}

// TestRemovedTaskLeavesNoVolume: the anonymous volumes of a task end with its container.
func TestRemovedTaskLeavesNoVolume(t *testing.T) {
	s := newSweeper(t)
	labels := map[string]string{runtime.LabelTask: "t1"}
	c := runtime.Container{ID: s.id, Image: "web", Args: []string{"run"}, Labels: labels}
	s.must(s.runtime.Create(t.Context(), c))
	s.must(s.removeTasks(t.Context()))
	if left, _ := s.volumes.List(t.Context()); len(left) != 0 {
		t.Errorf("volumes %+v", left)
	}
}
