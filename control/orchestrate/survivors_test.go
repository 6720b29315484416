package orchestrate_test

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/orchestrate"
	"shoal/control/orchestrate/orchestratetest"
)

// A task that is deleted or orphaned loses its addresses, which the allocator then assigns to other tasks.
func TestSurvivorsKeepTheirAddresses(t *testing.T) {
	for _, survives := range []bool{true, false} {
		st := orchestratetest.New(1)
		task := orchestrate.NewTask(st.Now, "task", st.S, 1, "n1")
		task.Status.State = swarm.TaskStateRunning
		st.TaskMap[task.ID] = task
		container := orchestrate.Clone(task)
		container.ID, container.ServiceID, container.Spec.Runtime = "container", "", swarm.RuntimeNetworkAttachment
		n := st.NodeMap["n1"]
		n.Status.State, n.DownSince = swarm.NodeStateDown, st.Now.Add(-48*time.Hour)
		if survives {
			n.Survivors = []string{"container", "task"}
		}
		if ops := orchestrate.PlanHistory(st.Now, st, st.S.ID).Ops; (len(ops) == 0) != survives {
			t.Errorf("survives: %t, operations for the task: %+v", survives, ops)
		}
		if ops := orchestrate.PlanStandalone(st, []*api.Task{container}).Ops; (len(ops) == 0) != survives {
			t.Errorf("survives: %t, operations for the container: %+v", survives, ops)
		}
	}
}

// withPeer adds a second service, whose tasks are in the state too.
type withPeer struct {
	*orchestratetest.State
	other *api.Service
}

func (v withPeer) Service(id string) *api.Service {
	if id == v.other.ID {
		return v.other
	}
	return v.State.Service(id)
}

func (v withPeer) TasksByService(id string) []*api.Task {
	return slices.DeleteFunc(v.State.TasksByService(id), func(t *api.Task) bool { return t.ServiceID != id })
}

// A replacement could not reach a task on the same node that cannot be replaced.
func TestSurvivorsStayWithTheirPeers(t *testing.T) {
	type objects struct {
		node *api.Node
		db   *api.Service
		peer *api.Task
	}
	pin := func(o objects) {
		o.db.Spec.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{"node.id==n1"}}
	}
	for _, test := range []struct {
		name   string
		change func(objects)
		kept   bool
	}{
		{"a peer that is replaced too", func(objects) {}, false},
		{"a pinned peer", pin, true},
		{"a peer with another eligible node", func(o objects) {
			o.db.Spec.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{"node.id!=n2"}}
		}, false},
		{"a bound peer", func(o objects) {
			o.db.Spec.Labels = map[string]string{labels.Volume: labels.VolumeStay}
			o.peer.Spec.ContainerSpec.Mounts = []mount.Mount{{Type: mount.TypeVolume, Source: "data"}}
		}, true},
		{"a standalone peer", func(o objects) {
			o.peer.ServiceID, o.peer.Spec.Runtime = "", swarm.RuntimeNetworkAttachment
		}, true},
		{"another network", func(o objects) { pin(o); o.peer.NetworksAttachments = nil }, false},
		{"the machine has failed", func(o objects) { pin(o); o.node.Survivors = nil }, false},
		{"a drain", func(o objects) { pin(o); o.node.Spec.Availability = swarm.NodeAvailabilityDrain }, false},
	} {
		st, db := orchestratetest.New(1), &api.Service{}
		v := withPeer{st, db}
		st.C.ClusterVersion.Managers = api.ProtocolVersion
		st.S.Spec.Labels = map[string]string{labels.FailoverDelay: "0s"}
		client := st.Task("client", 1, "n1", swarm.TaskStateRunning, time.Hour)
		peer := st.Task("peer", 1, "n1", swarm.TaskStateRunning, time.Hour)
		db.ID, peer.ServiceID, peer.Spec.ContainerSpec = "db", "db", &swarm.ContainerSpec{}
		client.NetworksAttachments = []swarm.NetworkAttachment{{Addresses: make([]netip.Prefix, 1)}}
		peer.NetworksAttachments = client.NetworksAttachments
		n := st.NodeMap["n1"]
		n.Status.State, n.DownSince, n.Survivors = swarm.NodeStateDown, st.Now, []string{"client", "peer"}
		test.change(objects{n, db, peer})
		ops := orchestrate.PlanReplicated(st.Now, v, st.S, st.NewID).Ops
		if note := orchestrate.FailoverNote(st.Now, v, st.S, client); (len(ops) == 0) != test.kept ||
			(note != "") != test.kept {
			t.Errorf("%s: the note is %q, and the operations are %+v", test.name, note, ops)
		}
	}
}
