package scheduler

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/volume"

	"shoal/control/api"
)

// withDriver gives a node the storage driver disks in a zone.
func withDriver(zone string) func(*api.Node) {
	return func(n *api.Node) {
		n.Description.CSIInfo = []swarm.NodeCSIInfo{{
			PluginName: "disks", AccessibleTopology: &swarm.Topology{Segments: map[string]string{"zone": zone}},
		}}
	}
}

func clusterVolume(name string, change ...func(*api.ClusterVolume)) *api.ClusterVolume {
	v := &api.ClusterVolume{ID: "id-" + name, Info: volume.Info{VolumeID: name}}
	v.Spec.Name, v.Spec.Driver, v.Spec.Availability = name, "disks", volume.AvailabilityActive
	v.Spec.AccessMode = &volume.AccessMode{Scope: volume.ScopeSingleNode, Sharing: volume.SharingNone}
	for _, f := range change {
		f(v)
	}
	return v
}

// mounting gives a task the mounts of Type cluster, and the volumes with the same names if it has a node.
func mounting(readOnly bool, sources ...string) func(*api.Task) {
	return func(t *api.Task) {
		t.Spec.ContainerSpec = &swarm.ContainerSpec{}
		for _, source := range sources {
			m := mount.Mount{Type: mount.TypeCluster, Source: source, Target: "/" + source, ReadOnly: readOnly}
			t.Spec.ContainerSpec.Mounts = append(t.Spec.ContainerSpec.Mounts, m)
			if t.NodeID != "" {
				given := swarm.VolumeAttachment{ID: "id-" + source, Source: source, Target: m.Target}
				t.Volumes = append(t.Volumes, given)
			}
		}
	}
}

// TestClusterVolumes: a task goes where its cluster volume can be, or says what keeps it back.
func TestClusterVolumes(t *testing.T) {
	mode := func(scope volume.Scope, sharing volume.SharingMode) func(*api.ClusterVolume) {
		return func(v *api.ClusterVolume) { v.Spec.AccessMode = &volume.AccessMode{Scope: scope, Sharing: sharing} }
	}
	in := func(group string) func(*api.ClusterVolume) {
		return func(v *api.ClusterVolume) { v.Spec.Group = group }
	}
	const single, multi = volume.ScopeSingleNode, volume.ScopeMultiNode
	other := func(node string, readOnly bool) *api.Task {
		return testTask("o", "o", on(node, swarm.TaskStateRunning), mounting(readOnly, "data"))
	}
	for _, tt := range []struct {
		name     string
		volumes  []*api.ClusterVolume
		other    *api.Task
		readOnly bool
		sources  []string
		want     string // the task's node and volumes, or a part of the reason
	}{
		{"by name", []*api.ClusterVolume{clusterVolume("data")}, nil, false, []string{"data"}, "n1 id-data"},
		{"none", nil, nil, false, []string{"data"}, "there is no volume data"},
		{"not made", []*api.ClusterVolume{clusterVolume("data", func(v *api.ClusterVolume) { v.Info.VolumeID = "" })},
			nil, false, []string{"data"}, "volume data has not been created yet"},
		{"paused", []*api.ClusterVolume{clusterVolume("data",
			func(v *api.ClusterVolume) { v.Spec.Availability = volume.AvailabilityPause })},
			nil, false, []string{"data"}, "volume data has the availability pause"},
		{"removed, for a service that names it", []*api.ClusterVolume{clusterVolume("data",
			func(v *api.ClusterVolume) { v.Removal.Requested = true })},
			nil, false, []string{"data"}, "n1 id-data"},
		{"removed, of a group", []*api.ClusterVolume{clusterVolume("data", in("g"),
			func(v *api.ClusterVolume) { v.Removal.Requested = true })},
			nil, false, []string{"group:g"}, "volume data is being removed"},
		{"being deleted", []*api.ClusterVolume{clusterVolume("data",
			func(v *api.ClusterVolume) { v.Removal = api.VolumeRemoval{Requested: true, Deleting: true} })},
			nil, false, []string{"data"}, "volume data is being removed"},
		{"in a zone", []*api.ClusterVolume{clusterVolume("data", func(v *api.ClusterVolume) {
			v.Info.AccessibleTopology = []volume.Topology{{Segments: map[string]string{"zone": "z2"}}}
		})}, nil, false, []string{"data"}, "n2 id-data"},
		{"not shared", []*api.ClusterVolume{clusterVolume("data")}, other("n1", false), false, []string{"data"},
			"volume data is in use and does not allow sharing"},
		{"shared on one node", []*api.ClusterVolume{clusterVolume("data", mode(single, volume.SharingAll))},
			other("n2", false), false, []string{"data"}, "n2 id-data"},
		{"shared everywhere", []*api.ClusterVolume{clusterVolume("data", mode(multi, volume.SharingAll))},
			other("n2", false), false, []string{"data"}, "n1 id-data"},
		{"for readers", []*api.ClusterVolume{clusterVolume("data", mode(multi, volume.SharingReadOnly))},
			nil, false, []string{"data"}, "the mount must be readonly"},
		{"a second writer", []*api.ClusterVolume{clusterVolume("data", mode(multi, volume.SharingOneWriter))},
			other("n2", false), false, []string{"data"}, "another task already writes to it"},
		{"a reader beside a writer", []*api.ClusterVolume{clusterVolume("data", mode(multi, volume.SharingOneWriter))},
			other("n2", false), true, []string{"data"}, "n1 id-data"},
		{"of a group", []*api.ClusterVolume{clusterVolume("data", in("g")), clusterVolume("more", in("g"))},
			other("n1", false), false, []string{"group:g"}, "n2 id-more"},
		{"two of a group", []*api.ClusterVolume{clusterVolume("data", in("g")), clusterVolume("more", in("g"))},
			nil, false, []string{"group:g", "group:g"}, "n1 id-data id-more"},
		{"too few in a group", []*api.ClusterVolume{clusterVolume("data", in("g"))},
			nil, false, []string{"group:g", "group:g"}, "there is no unused volume left for group:g"},
		{"of a driver that no node has", []*api.ClusterVolume{clusterVolume("data",
			func(v *api.ClusterVolume) { v.Spec.Driver = "tapes" })}, nil, false, []string{"data"},
			"does not have the storage driver tapes"},
	} {
		s := newScheduler()
		s.SetNode(testNode("n1", withDriver("z1")))
		s.SetNode(testNode("n2", withDriver("z2")))
		for _, v := range tt.volumes {
			s.SetVolume(v)
		}
		if tt.other != nil {
			s.SetTask(tt.other)
		}
		s.SetTask(testTask("t", "s", mounting(tt.readOnly, tt.sources...)))
		ops := s.Plan(noon)
		if len(ops) != 1 {
			t.Fatalf("%s: %d operations", tt.name, len(ops))
		}
		task := ops[0].Object.(*api.Task)
		got := task.NodeID
		for _, a := range task.Volumes {
			got += " " + a.ID
		}
		if got != tt.want && (task.NodeID != "" || !strings.Contains(task.Status.Err, tt.want)) {
			t.Errorf("%s: got %q %q, want %q", tt.name, got, task.Status.Err, tt.want)
		}
	}
}

// TestOneVolumeForManyTasks: tasks that wait together do not get a volume that only one of them can have.
func TestOneVolumeForManyTasks(t *testing.T) {
	s := newScheduler()
	s.SetNode(testNode("n1", withDriver("z")))
	s.SetNode(testNode("n2", withDriver("z")))
	s.SetVolume(clusterVolume("data"))
	for _, id := range []string{"t1", "t2", "t3"} {
		s.SetTask(testTask(id, "s", mounting(false, "data")))
	}
	placed := 0
	for _, op := range s.Plan(noon) {
		if op.Object.(*api.Task).NodeID != "" {
			placed++
		}
	}
	if placed != 1 {
		t.Errorf("%d tasks have the volume", placed)
	}
}

// TestVolumeOfTheReplacedTask: a task that is prepared while its predecessor runs takes over its volume and its node.
func TestVolumeOfTheReplacedTask(t *testing.T) {
	inSlot := func(t *api.Task) { t.Slot = 1 }
	s := newScheduler()
	s.SetNode(testNode("n1", withDriver("z")))
	s.SetNode(testNode("n2", withDriver("z")))
	s.SetVolume(clusterVolume("data"))
	s.SetTask(testTask("old", "s", on("n2", swarm.TaskStateRunning), inSlot, mounting(false, "data")))
	s.SetTask(testTask("new", "s", inSlot, mounting(false, "data"),
		func(t *api.Task) { t.DesiredState = swarm.TaskStateReady }))
	ops := s.Plan(noon)
	if len(ops) != 1 {
		t.Fatalf("%d operations", len(ops))
	}
	if next := ops[0].Object.(*api.Task); next.NodeID != "n2" || len(next.Volumes) != 1 {
		t.Errorf("the new task is on %q with %v: %s", next.NodeID, next.Volumes, next.Status.Err)
	}
}

// TestVolumeMovesWithAnUpdate: a new task whose constraints exclude the node of the task that it replaces is prepared
// on another one, although the volume is still in use.
func TestVolumeMovesWithAnUpdate(t *testing.T) {
	inSlot := func(t *api.Task) { t.Slot = 1 }
	s := newScheduler()
	s.SetNode(testNode("n1", withDriver("z")))
	s.SetNode(testNode("n2", withDriver("z")))
	s.SetVolume(clusterVolume("data"))
	s.SetTask(testTask("old", "s", on("n2", swarm.TaskStateRunning), inSlot, mounting(false, "data")))
	next := testTask("new", "s", inSlot, mounting(false, "data"), func(t *api.Task) {
		t.Spec.Placement = &swarm.Placement{Constraints: []string{"node.id==n1"}}
	})
	place := func(desired swarm.TaskState) *api.Task {
		next.DesiredState = desired
		s.SetTask(next)
		for _, op := range s.Plan(noon) {
			return op.Object.(*api.Task)
		}
		return next
	}
	// With start-first both would run at a time.
	if got := place(swarm.TaskStateRunning); got.NodeID != "" || !strings.Contains(got.Status.Err, "is in use") {
		t.Errorf("beside the old task, the new one is on %q: %s", got.NodeID, got.Status.Err)
	}
	if got := place(swarm.TaskStateReady); got.NodeID != "n1" || len(got.Volumes) != 1 {
		t.Errorf("the new task is on %q with %v: %s", got.NodeID, got.Volumes, got.Status.Err)
	}
}
