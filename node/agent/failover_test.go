package agent_test

import (
	"path/filepath"
	"testing"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/internal/durable"
	"shoal/node/agent"
)

// The node lost power after it had saved its tasks, and before it had started them.
func TestSavedTaskWithAStandbyCopyWaitsForTheLeader(t *testing.T) {
	n := newNode(t)
	n.halt()
	saved, err := agent.LoadAssigned(n.dir)
	if err != nil {
		t.Fatal(err)
	}
	saved.VolumeStandbys["s"] = &api.VolumeStandby{ID: "s", Volumes: []string{"t1"}, From: "n1", To: "n2"}
	for _, id := range []string{"t1", "t2"} {
		saved.Tasks[id] = task(id, "web", swarm.TaskStateRunning)
		saved.Tasks[id].Spec.ContainerSpec.Mounts = []mount.Mount{{
			Type: mount.TypeVolume, Source: id, Target: "/data", VolumeOptions: &mount.VolumeOptions{NoCopy: true},
		}}
	}
	if err := durable.WriteJSON(filepath.Join(n.dir, "assigned.json"), saved); err != nil {
		t.Fatal(err)
	}
	n.boot()
	n.untilState("t2", swarm.TaskStateRunning)
	if n.count("create t1") > 0 {
		t.Fatal("the task mounted a volume that may have been failed over")
	}
	n.assign(true, saved.Tasks["t1"])
	n.untilState("t1", swarm.TaskStateRunning)
}

func TestTaskWaitsWhileItsVolumeIsOlderThanACopy(t *testing.T) {
	n := newNode(t)
	tasks := map[string]*api.Task{}
	for id, volume := range map[string]string{"t1": "data", "t2": "data", "t3": "other"} {
		tasks[id] = task(id, "web", swarm.TaskStateRunning)
		tasks[id].Spec.ContainerSpec.Mounts = []mount.Mount{{
			Type: mount.TypeVolume, Source: volume, Target: "/data", VolumeOptions: &mount.VolumeOptions{NoCopy: true},
		}}
	}
	n.assign(true, tasks["t1"])
	n.untilState("t1", swarm.TaskStateRunning)
	s := api.VolumeStandby{ID: "s", Volumes: []string{"data"}, From: "n1", To: "n2", Round: 3,
		Origins: []api.StandbyOrigin{{NodeID: "n1", Created: n.volumes.Inventory().Created[0]}}}
	if err := n.volumes.RecordStandbyRound(t.Context(), "data", 2); err != nil {
		t.Fatal(err)
	}
	n.assignAll(false, &s, tasks["t2"])
	n.untilState("t2", swarm.TaskStatePreparing)
	n.assign(false, tasks["t3"])
	n.untilState("t3", swarm.TaskStateRunning)
	if outdated := n.agent.OutdatedVolumes(); n.count("create t2") > 0 || outdated["data"] != 2 {
		t.Fatalf("the task mounted an older volume, or the outdated volumes are wrong: %v", outdated)
	}
	accepted := s
	accepted.Origins = nil
	n.assignAll(false, &accepted)
	n.untilState("t2", swarm.TaskStateRunning)
}
