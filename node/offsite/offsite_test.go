package offsite

import (
	"context"
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/node/agent"
	"shoal/node/standby"
	"shoal/node/volume"
)

// copies maps the ID of each complete standby copy to the directory that was reopened.
type copies map[string]string

func (c copies) Open(id string) (*standby.Generation, error) { return c.Reopen(id, "") }

func (c copies) Reopen(id, dir string) (*standby.Generation, error) {
	if _, complete := c[id]; !complete {
		return nil, os.ErrNotExist
	}
	c[id] = dir
	return &standby.Generation{Volumes: map[string]standby.Volume{"data": {Dir: "/" + id}}}, nil
}

func (c copies) Reports() []api.StandbyReport {
	return []api.StandbyReport{
		{ID: "current", Time: time.Now()}, {ID: "late", Time: time.Now().Add(-time.Hour)},
		{ID: "failed", Time: time.Now(), Failure: api.StandbyNoSpace, Error: "no space"},
	}
}

func (c copies) OpenSource(name string) (volume.Source, error) {
	if name == "missing" {
		return volume.Source{}, os.ErrNotExist
	}
	return volume.Source{}, nil
}

func backupTask() *api.Task {
	task := &api.Task{ServiceLabels: map[string]string{labels.Backup: labels.On}}
	task.ID, task.NodeID = "task", "n"
	return task
}

func TestOldAndMissingDataIsNamed(t *testing.T) {
	stored := copies{"current": "", "late": "", "failed": ""}
	u, err := New(t.Context(), Config{TasksDir: t.TempDir(), Standbys: stored, Volumes: stored})
	if err != nil {
		t.Fatal(err)
	}
	assigned := agent.Assigned{Cluster: &api.Cluster{}, Nodes: map[string]*api.Node{"n": {}},
		VolumeStandbys: map[string]*api.VolumeStandby{},
		VolumeBindings: map[string]*api.VolumeBinding{"m": {Volume: "missing", Live: true, Confirmed: true}}}
	for id := range stored {
		assigned.VolumeStandbys[id] = &api.VolumeStandby{To: "n", Volumes: []string{id}, Interval: time.Minute}
	}
	if mounts, err := u.Mounts(t.Context(), backupTask(), assigned); err != nil || len(mounts) != 2+len(stored) {
		t.Fatalf("an old copy must still be uploaded, but got the mounts %+v: %v", mounts, err)
	}
	got, err := os.ReadFile(u.dir("task") + "/incomplete")
	for text, want := range map[string]bool{"current": false, "late (": true, "no space": true, "missing (": true} {
		if strings.Contains(string(got), text) != want {
			t.Errorf("%q in %q: want %v: %v", text, got, want, err)
		}
	}
}

func TestMoveOfALiveVolumeStopsTheTask(t *testing.T) {
	stops := 0
	u, err := New(t.Context(), Config{TasksDir: t.TempDir(), Volumes: copies{},
		Stop: func(context.Context, string, string, time.Duration) error { stops++; return nil }})
	if err != nil {
		t.Fatal(err)
	}
	move := &api.VolumeMove{Volumes: []string{"media"}, From: "n", Phase: api.MoveCopying}
	assigned := agent.Assigned{Cluster: &api.Cluster{}, Nodes: map[string]*api.Node{"n": {}},
		VolumeMoves:    map[string]*api.VolumeMove{"m": move},
		VolumeBindings: map[string]*api.VolumeBinding{"m": {Volume: "media", Live: true, Confirmed: true}}}
	mounts, err := u.Mounts(t.Context(), backupTask(), assigned)
	if err != nil || len(mounts) != 3 || mounts[2].Source != "media" || !mounts[2].ReadOnly {
		t.Fatalf("got the mounts %+v: %v", mounts, err)
	}
	for want, phase := range []api.VolumeMovePhase{api.MoveCopying, api.MoveStopping} {
		move.Phase = phase
		if err := u.yield(t.Context(), "task", "n", assigned); err != nil || stops != want {
			t.Errorf("%s: %d stops: %v", phase, stops, err)
		}
	}
}

func TestTaskKeepsItsGenerationUntilAFailover(t *testing.T) {
	stored, stops := copies{"current": "", "stopped": ""}, 0
	cfg := Config{TasksDir: t.TempDir(), Standbys: stored,
		Stop: func(context.Context, string, string, time.Duration) error { stops++; return nil }}
	restart := func() *Uploads {
		u, err := New(t.Context(), cfg)
		if err != nil {
			t.Fatal(err)
		}
		return u
	}
	mounts, err := restart().Mounts(t.Context(), backupTask(), agent.Assigned{
		Cluster: &api.Cluster{}, Nodes: map[string]*api.Node{"n": {}},
		VolumeStandbys: map[string]*api.VolumeStandby{
			"current": {To: "n"}, "stopped": {To: "n", Stopped: "released"},
			"new": {To: "n", Volumes: []string{"late"}},
		},
	})
	if err != nil || len(mounts) != 3 || mounts[2].Source != "/current" || !mounts[2].ReadOnly {
		t.Fatalf("got the mounts %+v: %v", mounts, err)
	}
	got, err := os.ReadFile(mounts[0].Source + "/incomplete")
	if err != nil || !strings.HasPrefix(string(got), "late (") {
		t.Errorf("incomplete volumes: %q, %v", got, err)
	}
	u := restart()
	if stored["current"] != "/current" || stops != 0 {
		t.Errorf("after a restart: reopened %v, %d stops", stored, stops)
	}
	if err := errors.Join(u.Abort(t.Context(), "stopped"), u.Abort(t.Context(), "current")); err != nil || stops != 1 {
		t.Errorf("after a failover: %d stops: %v", stops, err)
	}
	clear(stored)
	restart()
	if stops != 2 {
		t.Error("a task whose generation is gone was not stopped")
	}
	if err := os.WriteFile(u.dir("task")+"/"+copiesRead, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := restart().Abort(t.Context(), "current"); err != nil || stops != 2 {
		t.Errorf("a task that has uploaded its copies was stopped: %v", err)
	}
}
