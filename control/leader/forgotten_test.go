package leader

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/volume"
	"pgregory.net/rapid"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/store"
)

// TestNothingForgotten compares the leader, which plans only what changes concern, with a new one, which plans
// everything: at rest, the new one finds nothing to do and wants to plan nothing earlier. The services need things that
// are scarce, that come and go, and that belong to other services.
func TestNothingForgotten(t *testing.T) {
	rapid.Check(t, func(r *rapid.T) {
		s := &storm{model: newModel(r, 4), r: r}
		s.prepare()
		for range rapid.IntRange(1, 60).Draw(r, "events") {
			if rapid.Bool().Draw(r, "scarce") {
				s.scarceEvent()
			} else {
				s.event()
			}
			if rapid.Bool().Draw(r, "plan") {
				s.plan()
				s.checkFollowed()
				s.checkNothingForgotten()
			}
			if rapid.Bool().Draw(r, "obey") {
				s.obey()
			}
		}
	})
}

func (s *storm) checkNothingForgotten() {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	fresh := newReconciler(s.s.Config, s.store.Subscribe(ctx, 1))
	ops := slices.DeleteFunc(fresh.round(s.now), s.onlyExplains)
	if len(ops) > 0 {
		s.r.Fatalf("a new leader finds something to do: %s", describe(ops))
	}
	for k, at := range fresh.queue.wake {
		if own := s.s.queue.wake[k]; own.IsZero() || own.After(at) {
			s.r.Fatalf("%s %s is planned again at %s, by a new leader at %s", k.Kind, k.ID, own, at)
		}
	}
}

// onlyExplains reports whether the operation changes nothing but the message of an update. The message says what the
// update waits for as of the last time that the service was planned.
func (s *storm) onlyExplains(op api.Op) bool {
	next, ok := op.Object.(*api.Service)
	if !ok || next.UpdateStatus == nil {
		return false
	}
	stored := s.view().Service(next.ID).UpdateStatus
	return stored != nil && stored.State == next.UpdateStatus.State && stored.Message != next.UpdateStatus.Message
}

// prepare makes what the services need: a storage driver and three GPUs on each node, a volume, a secret and networks.
func (s *storm) prepare() {
	for _, n := range s.view().Nodes() {
		s.node(n.ID, func(n *api.Node) {
			n.Description.CSIInfo = []swarm.NodeCSIInfo{{PluginName: "disks", NodeID: "disks-" + n.ID}}
			n.Description.Engine.Plugins = append(n.Description.Engine.Plugins,
				swarm.PluginDescription{Type: api.PluginCSIController, Name: "disks"})
			n.Description.Resources.GenericResources = gpus(3)
		})
	}
	s.network("app")
	s.network("small", swarm.IPAMConfig{Subnet: netip.MustParsePrefix("10.9.0.0/29")})
	s.commit(api.Create(secretKey(0)), api.Create(dataVolume()))
}

func gpus(count int64) []swarm.GenericResource {
	return []swarm.GenericResource{{DiscreteResourceSpec: &swarm.DiscreteGenericResource{Kind: "gpu", Value: count}}}
}

func secretKey(generation uint64) api.FileObject {
	content := swarm.SecretSpec{Annotations: swarm.Annotations{Name: "key"}, Data: []byte{byte(generation)}}
	return api.NewFileObject(api.KindSecret, fmt.Sprint("key", generation), content,
		api.FileVersion{Generation: generation})
}

func dataVolume() *api.ClusterVolume {
	v := &api.ClusterVolume{ID: "data-id"}
	v.Spec.Name, v.Spec.Driver, v.Spec.Availability = "data", "disks", volume.AvailabilityActive
	v.Spec.AccessMode = &volume.AccessMode{Scope: volume.ScopeSingleNode, Sharing: volume.SharingAll}
	return v
}

// need adds a random requirement to a service.
func (s *storm) need(spec *swarm.ServiceSpec) {
	task := &spec.TaskTemplate
	switch rapid.IntRange(0, 7).Draw(s.r, "need") {
	case 0:
		spec.Labels = map[string]string{labels.DependsOn: s.pick("dependency", []string{"s1", "s2", "s3", "s4"})}
	case 1:
		port := rapid.SampledFrom([]uint32{0, 8080}).Draw(s.r, "host port")
		spec.EndpointSpec = &swarm.EndpointSpec{Ports: []swarm.PortConfig{
			{TargetPort: 80, PublishedPort: port, PublishMode: swarm.PortConfigPublishModeHost}}}
	case 2:
		task.Resources = &swarm.ResourceRequirements{
			Reservations: &swarm.Resources{NanoCPUs: 20e9, GenericResources: gpus(1)}}
	case 3:
		task.ContainerSpec.Mounts = []mount.Mount{{Type: mount.TypeCluster, Source: "data", Target: "/data"}}
	case 4:
		task.Networks = []swarm.NetworkAttachmentConfig{{Target: "small-id"}}
	case 5:
		task.Placement = &swarm.Placement{MaxReplicas: 2}
	case 6:
		current := s.view().File(api.KindSecret, "key").ObjectID()
		task.ContainerSpec.Secrets = []*swarm.SecretReference{{SecretID: current, SecretName: "key"}}
	case 7:
		attempts := rapid.Uint64Range(0, 2).Draw(s.r, "attempts")
		task.RestartPolicy.MaxAttempts = &attempts
		task.RestartPolicy.Condition = rapid.SampledFrom([]swarm.RestartPolicyCondition{
			swarm.RestartPolicyConditionNone, swarm.RestartPolicyConditionOnFailure}).Draw(s.r, "condition")
	}
}

// scarceEvent changes what services need, or what there is of it.
func (s *storm) scarceEvent() {
	switch rapid.IntRange(0, 9).Draw(s.r, "scarce event") {
	case 0, 1, 2:
		s.someService(func(id string) { s.update(id, s.need) })
	case 3:
		s.settle(time.Duration(rapid.IntRange(0, 60).Draw(s.r, "seconds")) * time.Second)
	case 4:
		s.now = s.now.Add(time.Duration(rapid.IntRange(0, 30).Draw(s.r, "hours")) * time.Hour)
	case 5:
		s.changeVolume()
	case 6:
		old := s.view().File(api.KindSecret, "key")
		state := *old.FileState()
		state.Former = api.FileReplaced
		s.commit(api.ForceUpdate(api.WithState(old, old.Content(), state)), api.Create(secretKey(state.Generation+1)))
	case 7:
		cluster, history := s.view().Cluster().Copy(), rapid.Int64Range(0, 5).Draw(s.r, "history")
		cluster.Spec.Orchestration.TaskHistoryRetentionLimit = &history
		s.commit(api.Update(cluster))
	case 8:
		s.node(s.anyNode(), func(n *api.Node) {
			n.Description.Resources.NanoCPUs = rapid.SampledFrom([]int64{10e9, 64e9}).Draw(s.r, "cpus")
		})
	case 9:
		s.startContainer()
	}
}

// changeVolume makes the volume, has the storage drivers work, or changes or removes it.
func (s *storm) changeVolume() {
	v := store.Get[*api.ClusterVolume](s.view(), "data-id")
	if v == nil {
		s.commit(api.Create(dataVolume()))
		return
	}
	next := v.Copy()
	switch rapid.IntRange(0, 3).Draw(s.r, "volume") {
	case 0, 1:
		s.driveAll()
		return
	case 2:
		next.Spec.Availability = rapid.SampledFrom([]volume.Availability{
			volume.AvailabilityActive, volume.AvailabilityPause, volume.AvailabilityDrain}).Draw(s.r, "availability")
	case 3:
		next.Removal.Requested = true
	}
	s.commit(api.Update(next))
}

// startContainer starts a standalone container on a node.
func (s *storm) startContainer() {
	n := s.view().Node(s.anyNode())
	if n == nil {
		return
	}
	s.made++
	t := &api.Task{}
	t.ID, t.NodeID, t.DesiredState = fmt.Sprint("container", s.made), n.ID, swarm.TaskStateRunning
	t.Status.State, t.Spec.Runtime = swarm.TaskStateNew, swarm.RuntimeNetworkAttachment
	t.Spec.Networks = []swarm.NetworkAttachmentConfig{{Target: "app-id"}}
	s.commit(api.Create(t))
}
