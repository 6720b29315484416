package dockerapi

import (
	"context"
	"maps"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/volume"

	"shoal/control/access"
	"shoal/control/api"
	"shoal/control/api/validate"
	"shoal/control/dockerapi/wire"
	"shoal/control/orchestrate/volumes"
	"shoal/control/store"
)

// Cluster volumes share the routes of Docker's volumes with those of the node. node/engineapi serves them, and asks
// these methods for the cluster's.

// ListClusterVolumes returns the cluster volumes, none if the node is not a manager.
func (a *API) ListClusterVolumes() (out []volume.Volume) {
	v := a.store().View()
	for _, found := range store.All[*api.ClusterVolume](v) {
		out = append(out, showVolume(v, found))
	}
	return out
}

// findVolume returns the cluster volume with the name or id, or a NotFound error.
func findVolume(v *store.View, ref string) (*api.ClusterVolume, error) {
	if found := v.ClusterVolumeByRef(ref); found != nil {
		return found, nil
	}
	return nil, api.Errorf(api.NotFound, "get %s: no such volume", ref)
}

// InspectClusterVolume returns the cluster volume with the name or id, or a NotFound error.
func (a *API) InspectClusterVolume(ref string) (volume.Volume, error) {
	v := a.store().View()
	found, err := findVolume(v, ref)
	if err != nil {
		return volume.Volume{}, err
	}
	return showVolume(v, found), nil
}

// CreateClusterVolume accepts a volume. Its driver makes it afterwards.
func (a *API) CreateClusterVolume(ctx context.Context, r *volume.CreateRequest) (volume.Volume, error) {
	if err := notManager(a.cfg.Lifecycle.Info()); err != nil {
		return volume.Volume{}, err
	}
	spec, err := validate.NewClusterVolumeSpec(r)
	if err != nil {
		return volume.Volume{}, err
	}
	id := api.NewID()
	err = a.change(ctx, func(v *store.View) ([]api.Op, error) {
		made := &api.ClusterVolume{ID: id, Spec: spec}
		if made.Spec.Secrets, err = volumeSecrets(v, spec.Secrets); err != nil {
			return nil, err
		}
		return []api.Op{api.Create(made)}, nil
	})
	if err != nil {
		return volume.Volume{}, err
	}
	return a.InspectClusterVolume(id)
}

// volumeSecrets refers to each secret by its name, so that the driver follows when it gets other content.
func volumeSecrets(v *store.View, wanted []volume.Secret) (out []volume.Secret, err error) {
	for _, s := range wanted {
		found, err := store.Find[*api.Secret](v, s.Secret)
		if err != nil {
			return nil, err
		}
		if s.Key == "" || slices.ContainsFunc(out, func(o volume.Secret) bool { return o.Key == s.Key }) {
			return nil, api.Errorf(api.Invalid, "secret %s: the key %q is empty or already in use: use the form "+
				"KEY:SECRET with a unique key", s.Secret, s.Key)
		}
		out = append(out, volume.Secret{Key: s.Key, Secret: found.Spec.Name})
	}
	return out, nil
}

// RemoveClusterVolume accepts the removal of a volume. It is carried out once no task or service uses it any more. With
// force, the driver is not asked: it keeps what it has.
func (a *API) RemoveClusterVolume(ctx context.Context, ref string, force bool) error {
	return a.change(ctx, func(v *store.View) ([]api.Op, error) {
		found, err := findVolume(v, ref)
		if err != nil {
			return nil, err
		}
		next := found.Copy()
		next.Removal.Requested, next.Removal.Force = true, next.Removal.Force || force
		if reflect.DeepEqual(next, found) {
			return nil, nil
		}
		return []api.Op{api.Update(next)}, nil
	})
}

// updateVolume changes the availability of a cluster volume. Active also takes back its removal, until the driver is
// told to delete it.
func (a *API) updateVolume(_ http.ResponseWriter, r *http.Request, vars map[string]string) error {
	var asked struct{ Spec *volume.ClusterVolumeSpec }
	if err := wire.ReadJSON(r, &asked); err != nil {
		return err
	}
	version, err := wire.ObjectVersion(r, "volume")
	if err != nil {
		return err
	}
	return a.change(r.Context(), func(v *store.View) ([]api.Op, error) {
		found, err := findVolume(v, vars["name"])
		if err != nil {
			return nil, err
		}
		if err := checkVersion(version, found.Version, found.SpecVersion); err != nil {
			return nil, err
		}
		next := found.Copy()
		if asked.Spec != nil {
			if asked.Spec.Availability != shownRemoving {
				next.Spec.Availability = asked.Spec.Availability
			}
			if asked.Spec.Availability == volume.AvailabilityActive && !next.Removal.Deleting {
				next.Removal = api.VolumeRemoval{}
			}
			if err := sameButAvailability(found, asked.Spec); err != nil {
				return nil, err
			}
		}
		return []api.Op{api.Update(next)}, validate.Change(validate.ClusterVolumeRules, &next.Spec, &found.Spec)
	})
}

func sameButAvailability(found *api.ClusterVolume, asked *volume.ClusterVolumeSpec) error {
	same := *asked
	same.Availability = found.Spec.Availability
	if !reflect.DeepEqual(same, found.Spec.ClusterVolumeSpec) {
		return api.Errorf(api.Invalid,
			"only the availability of a cluster volume can be changed: create a new volume to change other settings")
	}
	return nil
}

// shownRemoving is what the API shows as the availability of a volume that a user has removed: docker volume ls
// --cluster has no other column for it.
const shownRemoving volume.Availability = "removing"

// showVolume returns a cluster volume in the form that Docker shows. Status tells what Docker has no field for: which
// tasks use it, and what it waits for.
func showVolume(v *store.View, o *api.ClusterVolume) volume.Volume {
	shown := &volume.ClusterVolume{ID: o.ID, Meta: o.Meta, Spec: o.Spec.ClusterVolumeSpec}
	if o.Removal.Requested {
		shown.Spec.Availability = shownRemoving
	}
	if o.Created() {
		info := o.Info
		shown.Info = &info
	}
	status := map[string]any{}
	var problems []string
	if o.Error != "" {
		problems = append(problems, o.Error)
	}
	for _, p := range o.Publications {
		shown.PublishStatus = append(shown.PublishStatus, &volume.PublishStatus{NodeID: p.NodeID, State: p.State})
		if p.Error != "" {
			problems = append(problems, hostnameOf(v, p.NodeID)+": "+p.Error)
		}
	}
	if len(problems) > 0 {
		status["Error"] = strings.Join(problems, "; ")
	}
	tasks := volumeTasks(v, o)
	if len(tasks) > 0 {
		status["Tasks"] = tasks
	}
	if o.Removal.Requested {
		status["Removal"] = removalOf(v, o, tasks)
	}
	return volume.Volume{
		ClusterVolume: shown, Name: o.Spec.Name, Driver: o.Spec.Driver, Scope: "global", Status: status,
		CreatedAt: o.CreatedAt.Format(time.RFC3339), Labels: maps.Clone(o.Spec.Labels), Options: o.Spec.Options,
	}
}

// volumeTasks names the tasks that have the volume, with their nodes.
func volumeTasks(v *store.View, o *api.ClusterVolume) (names []string) {
	for _, t := range v.TasksByVolume(o.ID) {
		names = append(names, strings.TrimSuffix(taskName(t), "."+t.ID)+" on "+hostnameOf(v, t.NodeID))
	}
	slices.Sort(names)
	return names
}

// hostnameOf names a node for users, and says so if it is down.
func hostnameOf(v *store.View, nodeID string) string {
	n := v.Node(nodeID)
	switch {
	case n == nil:
		return nodeID
	case n.Status.State == swarm.NodeStateDown:
		return n.Description.Hostname + " (down)"
	}
	return n.Description.Hostname
}

// removalOf tells what the removal of a volume waits for.
func removalOf(v *store.View, o *api.ClusterVolume, tasks []string) string {
	services := volumes.NamedBy(v.Services(), o)
	switch {
	case o.Removal.Deleting:
	case len(services) > 0:
		return "pending until these services no longer mount it: " + strings.Join(services, ", ")
	case len(tasks) > 0:
		return "pending until these tasks have ended: " + strings.Join(tasks, ", ")
	case len(o.Publications) > 0:
		return "pending until " + hostnameOf(v, o.Publications[0].NodeID) + " has released it"
	}
	return "pending until the storage driver " + o.Spec.Driver + " has deleted it"
}

// checkSecretOfVolumes refuses if the driver of a cluster volume needs the secret.
func checkSecretOfVolumes(c access.Caller, v *store.View, kind api.Kind, name string) error {
	if kind != api.KindSecret {
		return nil
	}
	for _, o := range store.All[*api.ClusterVolume](v) {
		if o.UsesSecret(name) {
			return api.Errorf(api.Invalid, "secret '%s' is in use by the cluster volume %s", name,
				c.NameOf(v, o, o.Spec.Name))
		}
	}
	return nil
}
