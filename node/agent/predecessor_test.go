package agent_test

import (
	"syscall"
	"testing"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/node/runtime"
	"shoal/node/runtime/fake"
)

// After a redeployment, the new task arrives while the removed task still has the volume open.
func TestTaskWaitsForItsPredecessorOnTheVolume(t *testing.T) {
	for name, suffix := range map[string]string{"redeployed": "", "renamed": "2"} {
		t.Run(name, func(t *testing.T) { checkWaitForPredecessor(t, suffix) })
	}
}

func checkWaitForPredecessor(t *testing.T, suffix string) {
	n := newNode(t)
	old, next := task("t1", "stubborn", swarm.TaskStateRunning), task("t2", "web", swarm.TaskStateRunning)
	old.ServiceID, next.ServiceID, next.ServiceName = "removed", "redeployed", next.ServiceName+suffix
	*old.Spec.ContainerSpec.StopGracePeriod = 300 * time.Millisecond
	old.Spec.ContainerSpec.Mounts = []mount.Mount{{
		Type: mount.TypeVolume, Source: "data", Target: "/data", VolumeOptions: &mount.VolumeOptions{NoCopy: true},
	}}
	next.Spec.ContainerSpec.Mounts = old.Spec.ContainerSpec.Mounts
	n.assign(false, old)
	n.untilState("t1", swarm.TaskStateRunning)
	n.assign(true, next)
	n.until("the new container exists", func() bool { return n.count("create t2") > 0 })
	if st, err := n.runtime.Get(t.Context(), api.ContainerID("t1")); err == nil && st.State == runtime.Running {
		t.Error("the new container was created while the old container was running")
	}
}

// stubborn ignores its stop signal.
var stubborn = fake.Process{Ignores: []syscall.Signal{syscall.SIGTERM}}
