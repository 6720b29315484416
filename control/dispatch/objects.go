package dispatch

import (
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/store"
)

// nodeObjects holds the objects that one node needs, apart from services and those that every node gets.
type nodeObjects struct {
	objects  map[api.Key]api.Object
	networks map[string]bool
	// services contains the IDs of the services of the node's live tasks. The node needs their current labels.
	services map[string]bool
}

// objectsOf returns a node's tasks and what these use. Its cost grows with the number of these.
func objectsOf(view *store.View, nodeID string) nodeObjects {
	w := nodeObjects{objects: map[api.Key]api.Object{}, networks: map[string]bool{}, services: map[string]bool{}}
	if ingress := view.IngressNetwork(); ingress != nil {
		w.networks[ingress.ID] = true
	}
	var ended []*api.Task
	for _, task := range view.TasksByNode(nodeID) {
		if hasOutput(task) {
			ended = append(ended, task)
		}
		if !assignedToNode(task) {
			continue
		}
		w.add(task)
		if task.Alive() { // the complete task of a job stays, for its logs, but needs no secret or network any more
			w.addUsed(view, task)
			if task.ServiceID != "" {
				w.services[task.ServiceID] = true
			}
		}
	}
	for _, task := range newestEnded(ended) {
		w.add(task)
	}
	for _, volume := range view.VolumesByNode(nodeID) {
		w.add(volume)
		w.addSecrets(view, volume)
	}
	w.addLocalVolumes(view, nodeID)
	for id := range w.networks {
		if network := networkOf(view, id); network != nil {
			w.add(network)
		}
	}
	return w
}

// servicesFor returns the services that a node with tasks on the networks must be able to reach, some of them twice.
// Every node also gets those that scale: it measures their tasks as their labels say now. It gets those with
// bind mounts too, and reports whether it has their sources. Any node can be the gateway of an outbound service.
func servicesFor(view *store.View, networks map[string]bool) []*api.Service {
	services := slices.Concat(view.ServicesClaimingPorts(), view.ScaledServices(), view.ServicesWithPaths(),
		view.OutboundServices())
	for id := range networks {
		services = append(services, view.ServicesByNetwork(id)...)
	}
	return services
}

// reach says from where a service can be reached: from everywhere, or from some networks.
type reach struct {
	everywhere bool
	networks   []string
}

// reachOf is servicesFor the other way round. The object may be nil.
func reachOf(view *store.View, o api.Object) (r reach) {
	if s, is := o.(*api.Service); is {
		r.everywhere = api.ClaimsPorts(s) || s.Scaled != nil || len(s.WatchedPaths()) > 0 ||
			s.Spec.Labels[labels.Outbound] != ""
		r.networks = networksOfService(view, s)
	}
	return r
}

func (r reach) includes(networks map[string]bool) bool {
	return r.everywhere || slices.ContainsFunc(r.networks, func(id string) bool { return networks[id] })
}

// addUsed adds what the task uses. Networks are only noted: the node also needs their services.
func (w nodeObjects) addUsed(view *store.View, task *api.Task) {
	for _, kind := range api.Kinds {
		if kind.UsedBy == nil {
			continue
		}
		for _, id := range kind.UsedBy(task) {
			if kind.Kind == api.KindNetwork {
				w.networks[id] = true
			} else if o := view.Object(api.Key{Kind: kind.Kind, ID: id}); o != nil {
				w.add(o)
			}
		}
	}
}

// addLocalVolumes adds the node's bindings, moves and standby copies, and the credentials for the images that the node
// fetches as their target.
func (w nodeObjects) addLocalVolumes(view *store.View, nodeID string) {
	for _, binding := range view.BindingsByNode(nodeID) {
		w.add(binding)
	}
	for _, move := range view.MovesByNode(nodeID) {
		w.add(move)
		if move.To == nodeID && move.Undecided() {
			w.addCredentials(view, move.Images)
		}
	}
	for _, standby := range view.StandbysByNode(nodeID) {
		w.add(standby)
		if standby.To == nodeID && standby.Stopped == "" {
			w.addCredentials(view, standby.Images)
		}
	}
}

func (w nodeObjects) addCredentials(view *store.View, images []api.MoveImage) {
	for _, image := range images {
		if auth := store.Get[*api.RegistryAuth](view, image.RegistryAuth); auth != nil {
			w.add(auth)
		}
	}
}

// addSecrets adds the secrets that a storage driver needs for the volume.
func (w nodeObjects) addSecrets(view *store.View, volume *api.ClusterVolume) {
	for _, id := range volume.SecretIDs {
		if o := view.Object(api.Key{Kind: api.KindSecret, ID: id}); o != nil {
			w.add(o)
		}
	}
}

// networkOf returns a network, nil if there is none. It also finds a removed network that tasks still use until they
// stop.
func networkOf(view *store.View, id string) *api.Network {
	if n := view.Network(id); n != nil {
		return n
	}
	return view.RemovedNetwork(id)
}

func (w nodeObjects) add(obj api.Object) { w.objects[api.KeyOf(obj)] = obj }

// assignedToNode reports whether the node must handle the task. It must not yet if the scheduler has not admitted the
// task: a global service's task names its node from the start. It need not any more if the task has ended and is not
// wanted.
func assignedToNode(t *api.Task) bool {
	return api.Rank(t.Status.State) >= api.Rank(swarm.TaskStateAssigned) && (t.ShouldRun() || t.Alive())
}

// networksOfService returns the ids of the networks that a service uses. Its specification may have their names.
func networksOfService(view *store.View, s *api.Service) []string {
	refs := api.KindNetwork.Info().UsedBy(s)
	for _, ref := range refs {
		if n := view.NetworkByName(ref); n != nil {
			refs = append(refs, n.ID)
		}
	}
	return refs
}

// A node keeps the output of its newest ended tasks, at most endedMax in all and endedPerService of one service. So one
// service that crashes all the time does not push out the output of the others.
const (
	endedMax        = 500
	endedPerService = 50
)

// hasOutput reports whether the task has ended for good and its node has the output of its container. The node keeps
// that as long as the task is in the history of its service.
func hasOutput(t *api.Task) bool {
	return t.Status.ContainerStatus != nil && !assignedToNode(t) && !t.Standalone() &&
		t.DesiredState != swarm.TaskStateRemove && t.Status.State != swarm.TaskStateOrphaned
}

// newestEnded returns those of a node's ended tasks whose output the node keeps. It sorts its argument.
func newestEnded(tasks []*api.Task) (kept []*api.Task) {
	slices.SortFunc(tasks, func(a, b *api.Task) int {
		if c := b.Status.Timestamp.Compare(a.Status.Timestamp); c != 0 {
			return c
		}
		return strings.Compare(a.ID, b.ID)
	})
	perService := map[string]int{}
	for _, t := range tasks {
		if len(kept) == endedMax {
			break
		}
		if perService[t.ServiceID]++; perService[t.ServiceID] <= endedPerService {
			kept = append(kept, t)
		}
	}
	return kept
}
