package overview

import (
	"slices"
	"testing"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
)

// Most worlds have no bindings, so tasks find their volumes through the nodes' reports.
func (w *world) Bindings(string) []*api.VolumeBinding          { return w.bindings }
func (w *world) BindingsByNode(string) []*api.VolumeBinding    { return nil }
func (w *world) BindingsByService(string) []*api.VolumeBinding { return w.bindings }
func (w *world) PathBindings() []*api.VolumeBinding            { return nil }
func (w *world) HasVolumeClaims(string) bool                   { return false }
func (w *world) Moves(string) []*api.VolumeMove                { return w.moves }
func (w *world) Standbys(string) []*api.VolumeStandby          { return nil }
func (w *world) StandbysByNode(string) []*api.VolumeStandby    { return nil }
func (w *world) Services() []*api.Service                      { return w.others }

func (*world) Network(string) *api.Network { return nil }

func (w *world) TasksByNode(id string) []*api.Task {
	return slices.DeleteFunc(slices.Clone(w.tasks), func(t *api.Task) bool { return t.NodeID != id })
}

func (w *world) NodesWithVolume(volume string) []*api.Node {
	return slices.DeleteFunc(w.Nodes(), func(n *api.Node) bool { return !n.HasLocalVolume(volume) })
}

// storesOn makes the service mount the volume "data", which the nodes have.
func (w *world) storesOn(policy string, nodes ...*api.Node) {
	w.web.Spec.Labels[labels.Volume], w.others = policy, append(w.others, w.web)
	w.web.Spec.TaskTemplate.ContainerSpec.Mounts = []mount.Mount{{Type: mount.TypeVolume, Source: "data"}}
	for _, n := range nodes {
		n.Volumes = &api.VolumeInventory{Local: []string{"data"}}
	}
}

// leaves gives h1 a new copy of the volume, and h2 an older copy.
func (w *world) leaves(policy string) {
	w.storesOn(policy, w.h1, w.h2)
	w.h1.Volumes.Created, w.h2.Volumes.Created = []int64{ago(5).Unix()}, []int64{ago(3600).Unix()}
}

func TestVolumes(t *testing.T) {
	const older = "web started on a new volume, and its older data is on h2…switch-volume…"
	checkServices(t, []serviceCase{
		{"beside its data", func(w *world) { w.storesOn("move", w.h1); w.runs(1, 5) }, ""},
		{
			"data left behind", func(w *world) { w.storesOn("move", w.h1, w.h2); w.runs(1, 5) },
			"notice volume for 5s: web has an unused copy of its volume…: volume data also exists on node h2…",
		},
		{
			"a copy for each replica",
			func(w *world) { w.storesOn("move", w.h1, w.h2); w.runs(1, 5); w.runs(2, 5).NodeID = "h2" }, "",
		},
		{"node down", func(w *world) {
			w.storesOn("stay", w.h1)
			w.runs(1, 500)
			w.h1.Status.State, w.h1.DownSince = swarm.NodeStateDown, ago(100)
		}, "error volume for 1m40s: …is down, but may still be running its tasks: bring it back into the swarm, or " +
			"run `netctl node rm --force h1` if the node is lost or has left [h1]"},
		{"daemon down", func(w *world) {
			w.storesOn("stay", w.h1)
			w.h1.Survivors = []string{w.runs(1, 500).ID}
			w.h1.Status.State, w.h1.DownSince = swarm.NodeStateDown, ago(100)
		}, "error volume for 1m40s: …and may no longer be running…bring that node back… [h1]"},
		{"node halted", func(w *world) {
			w.storesOn("stay", w.h1)
			w.runs(1, 500)
			w.h1.Status.State, w.h1.Status.Message, w.h1.DownSince = swarm.NodeStateDown, api.MessageHalted, ago(100)
		}, "error volume for 1m40s: …volume data is on node h1, which is down: …`netctl volume release data` [h1]"},
		{"new volume", func(w *world) { w.leaves(""); w.runs(1, 5) }, "error volume for 5s: " + older},
		{
			"new volume while starting", func(w *world) { w.leaves(""); w.task(1, swarm.TaskStateStarting, 5, "") },
			"error volume for 5s: " + older + " | again in 25s",
		},
		{"new volume of a cache", func(w *world) { w.leaves("move"); w.runs(1, 5) }, "notice volume for 5s: " + older},
		{
			"moved volume", func(w *world) { w.leaves(""); w.runs(1, 5); w.h1.Volumes.Prefilled = []string{"data"} },
			"notice volume for 5s: web has an unused copy…",
		},
		{"directory left behind", func(w *world) {
			w.storesOn("")
			w.web.Spec.TaskTemplate.ContainerSpec.Mounts = []mount.Mount{{Type: mount.TypeBind, Source: "/db"}}
			w.h1.Paths = map[string]api.PathState{"/db": {Exists: true, Created: ago(5).UnixNano()}}
			w.h2.Paths = map[string]api.PathState{"/db": {Exists: true, Created: ago(3600).UnixNano()}}
			w.runs(1, 5)
		}, "error volume for 5s: web left the data of a bind mount on h2…switch-volume…"},
		{"directory deleted", func(w *world) {
			w.storesOn("")
			w.web.Spec.TaskTemplate.ContainerSpec.Mounts = []mount.Mount{{Type: mount.TypeBind, Source: "/db"}}
			w.h1.Paths = map[string]api.PathState{"/db": {}}
			w.bindings = []*api.VolumeBinding{{Volume: "/db", NodeID: "h1", Confirmed: true}}
			w.runs(1, 5)
		}, "error volume…was deleted: path /db is missing from node h1…"},
		{"stopped, and its node was removed", func(w *world) {
			w.storesOn("stay")
			w.web.Stopped, w.web.UpdatedAt = true, ago(60)
			w.bindings = []*api.VolumeBinding{{Volume: "data", NodeID: "gone", Hostname: "h9", Confirmed: true,
				Claims: []api.VolumeClaim{{Service: "web", Slot: 1}}}}
		}, "error volume for 1m0s: …volume data is on node h9, which was removed…"},
		{"stopped, and its node is down", func(w *world) {
			w.storesOn("stay", w.h1)
			w.web.Stopped, w.h1.Status.State, w.h1.DownSince = true, swarm.NodeStateDown, ago(100)
			w.bindings = []*api.VolumeBinding{{Volume: "data", NodeID: "h1", Confirmed: true,
				Claims: []api.VolumeClaim{{Service: "web", Slot: 1}}}}
		}, "error volume for 1m40s: …volume data is on node h1, which is down…"},
		{"moving", func(w *world) {
			w.storesOn("stay", w.h1)
			w.refused(1, 60, "")
			w.moves = []*api.VolumeMove{{Volumes: []string{"data"}, From: "h1", To: "h2", Phase: api.MoveStopping}}
		}, "notice volume for 1m0s: …volume data is being moved from node h1 to node h2…"},
		{
			"several copies", func(w *world) { w.storesOn("stay", w.h1, w.h2); w.refused(1, 60, "") },
			"error volume for 1m0s: …waiting for its volume: …several nodes (h1, h2)…--no-copy…",
		},
	})
}
