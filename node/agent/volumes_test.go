package agent_test

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/problem"
	"shoal/internal/durable"
	"shoal/node/csi"
)

// A task that waits for the end of the one that it replaces has not mounted its volumes.
func TestVolumesWaitForTheStart(t *testing.T) {
	n := newNode(t)
	first := task("t1", "web", swarm.TaskStateReady)
	first.Spec.ContainerSpec.Mounts = []mount.Mount{{Type: mount.TypeVolume, Source: "data", Target: "/data"}}
	n.assign(false, first)
	n.untilState("t1", swarm.TaskStateReady)
	volume := filepath.Join(n.dir, "volumes", "data")
	if _, err := os.Stat(volume); !os.IsNotExist(err) || n.count("create t1") > 0 {
		t.Errorf("the volume is there before the start: %v", err)
	}
	n.assign(false, withDesired(first, swarm.TaskStateRunning))
	n.untilState("t1", swarm.TaskStateRunning)
	n.inOrder("create t1", "start t1")
	if _, err := os.Stat(volume); err != nil {
		t.Error(err)
	}
	n.unassign(first)
	n.untilGone("t1")
	if _, err := os.Stat(volume); err != nil {
		t.Errorf("the volume is gone with the task: %v", err)
	}
}

// What cannot be mounted then rejects the task.
func TestVolumesFailAtTheStart(t *testing.T) {
	n := newNode(t)
	first := task("t1", "web", swarm.TaskStateReady)
	first.Spec.ContainerSpec.Mounts = []mount.Mount{{Type: mount.TypeVolume, Source: "data", Target: "/data",
		VolumeOptions: &mount.VolumeOptions{DriverConfig: &mount.Driver{Name: "nope"}}}}
	n.assign(false, first)
	n.untilState("t1", swarm.TaskStateReady)
	n.assign(false, withDesired(first, swarm.TaskStateRunning))
	const want = `create data: error looking up volume plugin nope: plugin "nope" not found`
	if st := n.untilState("t1", swarm.TaskStateRejected); st.Err != want {
		t.Errorf("rejected with %q", st.Err)
	}
}

// A bind mount of nothing rejects the task before its start.
func TestNothingToMount(t *testing.T) {
	n := newNode(t)
	web := task("t1", "web", swarm.TaskStateRunning)
	web.Spec.ContainerSpec.Mounts = []mount.Mount{{Type: mount.TypeBind, Source: "/no/such", Target: "/a"}}
	n.assign(false, web)
	const want = `invalid mount config for type "bind": bind source path does not exist: /no/such`
	if st := n.untilState("t1", swarm.TaskStateRejected); st.Err != want {
		t.Errorf("rejected with %q", st.Err)
	}
	n.expectCause(problem.CauseMount)
}

// disks are the cluster volumes of a node. It notes which task mounts which.
type disks struct {
	*journal
	mounted sync.Map // by task
}

func (d *disks) Mount(_ context.Context, id, task, target string, readOnly bool) (csi.Mounted, error) {
	d.mounted.Store(task, true)
	d.add("mount %s at %s of %s, readonly %t", id, target, task, readOnly)
	return csi.Mounted{Path: os.TempDir()}, nil
}

func (d *disks) Unmount(_ context.Context, task string) error {
	if _, had := d.mounted.LoadAndDelete(task); had {
		d.add("unmount from %s", task)
	}
	return nil
}

// A task mounts the cluster volume that the managers have given it: after the end of the task that it replaces, and
// until its own.
func TestClusterVolume(t *testing.T) {
	n := newNode(t)
	first := task("t1", "web", swarm.TaskStateReady)
	first.Spec.ContainerSpec.Mounts = []mount.Mount{
		{Type: mount.TypeCluster, Source: "group:disks", Target: "/data", ReadOnly: true},
	}
	first.Volumes = []swarm.VolumeAttachment{{ID: "v1", Source: "group:disks", Target: "/data"}}
	n.assign(false, first)
	n.untilState("t1", swarm.TaskStateReady)
	const mounts = "mount v1 at /data of t1, readonly true"
	if n.count(mounts) > 0 {
		t.Error("the volume is mounted before the start")
	}
	n.assign(false, withDesired(first, swarm.TaskStateRunning))
	n.untilState("t1", swarm.TaskStateRunning)
	n.inOrder(mounts, "create t1", "start t1")
	n.unassign(first)
	n.untilGone("t1")
	n.inOrder("start t1", "unmount from t1")
}

// As in Docker, the data of a crashed or replaced task can be recovered while the task is in its service's history.
func TestAnonymousVolumesStayWhileTheTaskIsInTheHistory(t *testing.T) {
	n := newNode(t)
	crashed := task("t1", "broken", running)
	crashed.Spec.ContainerSpec.Mounts = []mount.Mount{
		{Type: mount.TypeVolume, Target: "/anonymous"}, {Type: mount.TypeVolume, Source: "named", Target: "/named"},
	}
	n.assign(true, crashed)
	n.untilState("t1", swarm.TaskStateFailed)
	n.assign(false, history(crashed))
	n.until("the task is cleaned up", func() bool {
		state, err := durable.Read(filepath.Join(n.dir, "tasks", "t1", "state.json"))
		return err == nil && strings.Contains(string(state), `"Retired":true`)
	})
	volumes := func() []string {
		found, _ := filepath.Glob(filepath.Join(n.dir, "volumes", "*", "_data")) // the pattern is valid
		return found
	}
	record, err := durable.Read(filepath.Join(n.dir, "volumes", "named", "volume.json"))
	if err != nil || len(volumes()) != 2 || strings.Contains(string(record), api.ContainerID("t1")) {
		t.Errorf("volumes %q, and the named volume has the record %s: %v", volumes(), record, err)
	}
	n.restart()
	n.unassign(crashed)
	n.untilGone("t1")
	if len(volumes()) != 1 {
		t.Errorf("volumes after the task left the history: %q", volumes())
	}
}
