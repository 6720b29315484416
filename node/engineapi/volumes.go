package engineapi

import (
	"context"
	"maps"
	"net/http"
	"time"

	dockervolume "github.com/moby/moby/api/types/volume"

	"shoal/control/api"
	"shoal/control/api/routes"
	"shoal/control/api/validate"
	"shoal/control/dockerapi/wire"
	"shoal/node/runtime"
	"shoal/node/volume"
)

// ClusterVolumes has the cluster's volumes. control/dockerapi implements it.
type ClusterVolumes interface {
	// ListClusterVolumes returns none on a node that is not a manager.
	ListClusterVolumes() []dockervolume.Volume
	// InspectClusterVolume returns a NotFound error if none has that name or id.
	InspectClusterVolume(ref string) (dockervolume.Volume, error)
	CreateClusterVolume(ctx context.Context, r *dockervolume.CreateRequest) (dockervolume.Volume, error)
	RemoveClusterVolume(ctx context.Context, ref string, force bool) error
}

func (a *API) mountVolumes(rt *wire.Router) {
	rt.Handle(routes.VolumeList, a.listVolumes)
	rt.Handle(routes.VolumeCreate, a.createVolume)
	rt.Handle(routes.VolumePrune, a.pruneVolumes)
	rt.Handle(routes.VolumeInspect, a.inspectVolume)
	rt.Handle(routes.VolumeRemove, a.removeVolume)
}

func (a *API) listVolumes(w http.ResponseWriter, r *http.Request, _ map[string]string) error {
	filters, err := wire.ParseFilters(r, "dangling", "driver", "label", "name")
	if err != nil {
		return err
	}
	dangling, byUse, err := filters.Bool("dangling")
	if err != nil {
		return err
	}
	named := filters.Expressions("name")
	all, warnings := a.cfg.Volumes.List(r.Context())
	out := dockervolume.ListResponse{Volumes: []dockervolume.Volume{}, Warnings: append([]string{}, warnings...)}
	show := func(v dockervolume.Volume, used bool) {
		if (!byUse || dangling == !used) && filters.Exact("driver", v.Driver) &&
			filters.Labels("label", v.Labels) && named(v.Name) {
			out.Volumes = append(out.Volumes, v)
		}
	}
	for _, v := range all {
		show(volumeOf(v), len(v.Containers) > 0)
	}
	for _, v := range a.cfg.ClusterVolumes.ListClusterVolumes() {
		show(v, len(v.ClusterVolume.PublishStatus) > 0)
	}
	return wire.WriteJSON(w, http.StatusOK, out)
}

func volumeOf(v volume.Volume) dockervolume.Volume {
	out := dockervolume.Volume{
		Name: v.Name, Driver: v.Driver, Scope: v.Scope, Mountpoint: v.Mountpoint, Status: v.Status,
		Labels: map[string]string{}, Options: map[string]string{}, // clients look into them, also if they are empty
	}
	maps.Copy(out.Labels, v.Labels)
	maps.Copy(out.Options, v.Options)
	if !v.CreatedAt.IsZero() {
		out.CreatedAt = v.CreatedAt.Format(time.RFC3339)
	}
	return out
}

func (a *API) createVolume(w http.ResponseWriter, r *http.Request, _ map[string]string) error {
	var asked dockervolume.CreateRequest
	if err := wire.ReadJSON(r, &asked); err != nil {
		return err
	}
	if err := validate.VolumeRequest(&asked); err != nil {
		return err
	}
	if asked.ClusterVolumeSpec != nil {
		made, err := a.cfg.ClusterVolumes.CreateClusterVolume(r.Context(), &asked)
		if err != nil {
			return err
		}
		return wire.WriteJSON(w, http.StatusCreated, made)
	}
	spec := volume.Spec{Name: asked.Name, Driver: asked.Driver, Options: asked.DriverOpts, Labels: asked.Labels}
	if spec.Name == "" {
		spec.Name = runtime.NewID()
		if spec.Labels == nil {
			spec.Labels = map[string]string{}
		}
		spec.Labels[volume.AnonymousLabel] = ""
	}
	made, err := a.cfg.Volumes.Create(r.Context(), spec)
	if err != nil {
		return err
	}
	return wire.WriteJSON(w, http.StatusCreated, volumeOf(made))
}

func (a *API) inspectVolume(w http.ResponseWriter, r *http.Request, vars map[string]string) error {
	if shared := a.clusterVolume(vars["name"]); shared != nil {
		return wire.WriteJSON(w, http.StatusOK, shared)
	}
	found, err := a.cfg.Volumes.Get(r.Context(), vars["name"])
	if err != nil {
		return err
	}
	return wire.WriteJSON(w, http.StatusOK, volumeOf(found))
}

// clusterVolume returns the cluster volume that a user means by ref, nil if there is none, or if the node has a volume
// of its own with that name. It asks no plugin, since one that hangs must not hold up cluster volumes.
func (a *API) clusterVolume(ref string) *dockervolume.Volume {
	if a.cfg.Volumes.Has(ref) {
		return nil
	}
	if found, err := a.cfg.ClusterVolumes.InspectClusterVolume(ref); err == nil {
		return &found
	}
	return nil
}

func (a *API) removeVolume(w http.ResponseWriter, r *http.Request, vars map[string]string) error {
	remove := a.cfg.Volumes.Remove
	if wire.Bool(r, "unused") {
		if a.cfg.Volumes.Bound(vars["name"]) {
			return api.Errorf(api.Conflict, "volume %s was not removed, because a service is bound to it: run "+
				"`netctl volume release %[1]s` first", vars["name"])
		}
	} else if a.clusterVolume(vars["name"]) != nil {
		remove = a.cfg.ClusterVolumes.RemoveClusterVolume
	}
	if err := remove(r.Context(), vars["name"], wire.Bool(r, "force")); err != nil {
		return err
	}
	w.WriteHeader(http.StatusNoContent)
	return nil
}

// allPruned is the first API version whose clients say whether volumes with a name are to be pruned too.
var allPruned = wire.Version{Major: 1, Minor: 42}

func (a *API) pruneVolumes(w http.ResponseWriter, r *http.Request, _ map[string]string) error {
	filters, err := wire.ParseFilters(r, "all", "label", "label!")
	if err != nil {
		return err
	}
	all, _, err := filters.Bool("all")
	if err != nil {
		return err
	}
	all = all || wire.VersionOf(r).Less(allPruned)
	names, bytes, err := a.cfg.Volumes.Prune(r.Context(), func(v volume.Volume) bool {
		_, anonymous := v.Labels[volume.AnonymousLabel]
		return (all || anonymous) && filters.Labels("label", v.Labels) &&
			!(filters.Has("label!") && filters.Labels("label!", v.Labels))
	})
	if err != nil {
		return err
	}
	return wire.WriteJSON(w, http.StatusOK,
		dockervolume.PruneReport{VolumesDeleted: append([]string{}, names...), SpaceReclaimed: bytes})
}
