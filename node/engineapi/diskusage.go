package engineapi

import (
	"context"
	"net/http"
	"slices"

	"github.com/moby/moby/api/types/build"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/image"
	"github.com/moby/moby/api/types/system"
	dockervolume "github.com/moby/moby/api/types/volume"

	"shoal/control/api"
	"shoal/control/dockerapi/wire"
	"shoal/node/runtime"
)

// diskUsage is the answer to docker system df. Clients of API versions before 1.52 read the lists in it, newer ones
// the sums. Docker leaves the lists out from 1.53 on. Here they stay, because Ansible's docker_host_info reads
// LayersSize, whatever the version. A list that was asked for is there, even if it is empty.
type diskUsage struct {
	system.DiskUsage
	LayersSize *int64                `json:",omitempty"`
	Images     []imageSummary        `json:",omitzero"`
	Containers []container.Summary   `json:",omitzero"`
	Volumes    []dockervolume.Volume `json:",omitzero"`
	BuildCache []build.CacheRecord   `json:",omitzero"`
}

// summedUsage is the first API version whose clients read the sums.
var summedUsage = wire.Version{Major: 1, Minor: 52}

func (a *API) diskUsage(w http.ResponseWriter, r *http.Request, _ map[string]string) error {
	types, old := r.URL.Query()["type"], wire.VersionOf(r).Less(summedUsage)
	wanted := func(t system.DiskUsageObject) bool { return len(types) == 0 || slices.Contains(types, string(t)) }
	containers, err := a.Containers(r.Context())
	if err != nil {
		return err
	}
	var out diskUsage
	if wanted(system.ImageObject) {
		if out.ImageUsage, err = a.imageUsage(r.Context(), containers); err != nil {
			return err
		}
	}
	if wanted(system.ContainerObject) {
		out.ContainerUsage = a.containerUsage(r.Context(), containers)
	}
	if wanted(system.VolumeObject) {
		out.VolumeUsage = a.volumeUsage(r.Context())
	}
	if wanted(system.BuildCacheObject) {
		out.BuildCacheUsage = &build.DiskUsage{}
		if a.cfg.BuildCache != nil {
			if out.BuildCacheUsage, err = a.cfg.BuildCache(r.Context()); err != nil {
				return err
			}
		}
	}
	if old {
		out = out.asLists(wire.VersionOf(r))
	} else if !wire.Bool(r, "verbose") {
		lists := out.asLists(wire.VersionOf(r))
		out.dropItems()
		lists.DiskUsage = out.DiskUsage
		out = lists
	}
	return wire.WriteJSON(w, http.StatusOK, out)
}

// UnusedImageBytes returns the space that docker image prune --all would free.
func (a *API) UnusedImageBytes(ctx context.Context) (int64, error) {
	u, err := a.imageUsage(ctx, nil)
	if err != nil {
		return 0, err
	}
	return u.Reclaimable, nil
}

// ContainerBytes returns the size of all writable layers. If ctx ends, it returns a partial sum and an error.
func (a *API) ContainerBytes(ctx context.Context) (int64, error) {
	containers, err := a.Containers(ctx)
	if err != nil {
		return 0, err
	}
	size := a.containerUsage(ctx, containers).TotalSize
	return size, ctx.Err()
}

// pruneBuildCache reports that it freed nothing, on a node without a build cache; otherwise node/builder answers.
// docker system prune asks for it last, and would fail without an answer.
func (a *API) pruneBuildCache(w http.ResponseWriter, _ *http.Request, _ map[string]string) error {
	return wire.WriteJSON(w, http.StatusOK, build.CachePruneReport{})
}

// asLists returns the answer for clients that sum up by themselves.
func (u diskUsage) asLists(v wire.Version) (out diskUsage) {
	if u.ImageUsage != nil {
		out.LayersSize, out.Images = &u.ImageUsage.TotalSize, summariesFor(v, u.ImageUsage.Items)
	}
	if u.ContainerUsage != nil {
		out.Containers = append([]container.Summary{}, u.ContainerUsage.Items...)
	}
	if u.VolumeUsage != nil {
		out.Volumes = append([]dockervolume.Volume{}, u.VolumeUsage.Items...)
	}
	if u.BuildCacheUsage != nil {
		out.BuildCache = append([]build.CacheRecord{}, u.BuildCacheUsage.Items...)
	}
	return out
}

func (u *diskUsage) dropItems() {
	if u.ImageUsage != nil {
		u.ImageUsage.Items = nil
	}
	if u.ContainerUsage != nil {
		u.ContainerUsage.Items = nil
	}
	if u.VolumeUsage != nil {
		u.VolumeUsage.Items = nil
	}
	if u.BuildCacheUsage != nil {
		u.BuildCacheUsage.Items = nil
	}
}

// imageUsage counts as reclaimable what docker image prune --all would free now: nothing that a service needs, and
// nothing at all while no manager says what that is.
func (a *API) imageUsage(ctx context.Context, containers []runtime.Status) (*image.DiskUsage, error) {
	images, err := a.cfg.Runtime.Images(ctx)
	if err != nil {
		return nil, err
	}
	needed, err := a.cfg.Runtime.NeededImages(ctx, images)
	if err != nil && api.KindOf(err) != api.Unavailable {
		return nil, err
	}
	u, size := image.DiskUsage{Items: summariesOf(images, containers)}, usageOf(images, needed)
	for _, s := range u.Items {
		if u.TotalCount++; s.Containers > 0 || needed[s.ID] {
			u.ActiveCount++
		}
	}
	if u.TotalSize = size.total; err == nil {
		u.Reclaimable = size.total - size.active
	}
	return &u, nil
}

func (a *API) containerUsage(ctx context.Context, containers []runtime.Status) *container.DiskUsage {
	var u container.DiskUsage
	for _, c := range containers {
		s := a.summary(c, runtime.Image{})
		s.SizeRw, _ = a.cfg.Runtime.DiskUsage(ctx, c.ID) // one that was never started, or is just gone, has none
		u.Items = append(u.Items, s)
		u.TotalCount, u.TotalSize = u.TotalCount+1, u.TotalSize+s.SizeRw
		if !a.catalog.Of(c).Ended() {
			u.ActiveCount++
		} else {
			u.Reclaimable += s.SizeRw
		}
	}
	return &u
}

func (a *API) volumeUsage(ctx context.Context) *dockervolume.DiskUsage {
	var u dockervolume.DiskUsage
	all, _ := a.cfg.Volumes.List(ctx) // what a plugin does not list has no known size anyway
	for _, v := range all {
		shown, size := volumeOf(v), a.cfg.Volumes.Size(v)
		shown.UsageData = &dockervolume.UsageData{RefCount: int64(len(v.Containers)), Size: size}
		u.Items = append(u.Items, shown)
		u.TotalCount++
		if len(v.Containers) > 0 {
			u.ActiveCount++
		}
		if size > 0 {
			u.TotalSize += size
			if len(v.Containers) == 0 {
				u.Reclaimable += size
			}
		}
	}
	return &u
}

// layersUsage is what images take of the disk, in bytes. A layer that several images have counts once.
type layersUsage struct {
	total int64
	// active is what the images in use take.
	active int64
	// shared is what each image, by its id, has in common with others.
	shared map[string]int64
}

// usageOf adds up images, which may be in the list by several names. active has the ids of those in use.
func usageOf(names []runtime.Image, active map[string]bool) layersUsage {
	type layer struct {
		size   int64
		images map[string]bool // by id
	}
	u, layers, seen := layersUsage{shared: map[string]int64{}}, map[string]layer{}, map[string]bool{}
	for _, i := range names {
		if seen[i.ID] {
			continue
		}
		seen[i.ID] = true
		rest := i.Size // what is no layer
		for _, l := range i.Layers {
			if layers[l.DiffID].images == nil {
				layers[l.DiffID] = layer{l.Size, map[string]bool{}}
			}
			layers[l.DiffID].images[i.ID] = true
			rest -= l.Size
		}
		if u.total += rest; active[i.ID] {
			u.active += rest
		}
	}
	for _, l := range layers {
		u.total += l.size
		used := false
		for id := range l.images {
			used = used || active[id]
			if len(l.images) > 1 {
				u.shared[id] += l.size
			}
		}
		if used {
			u.active += l.size
		}
	}
	return u
}
