package engineapi

import (
	"cmp"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"

	"shoal/node/runtime"
	"shoal/node/volume"
)

// mountPoints describes the mounts of a container, sorted by target.
func (a *API) mountPoints(c runtime.Status, image runtime.Image) []container.MountPoint {
	mounts := c.Mounts
	if r, own := a.catalog.Record(c.ID); own && len(mounts) == 0 { // the runtime learns them with the first start
		mounts = a.mountsToCome(c.ID, volume.WithDeclared(r.Request.Spec.Mounts, image.Volumes))
	}
	points := make([]container.MountPoint, 0, len(mounts))
	for _, m := range mounts {
		p := container.MountPoint{
			Type: mount.Type(m.Type), Source: m.Source, Destination: m.Target, RW: !m.ReadOnly,
			Propagation: mount.Propagation(m.Propagation),
		}
		if m.Volume != "" {
			p.Type, p.Name, p.Driver = mount.TypeVolume, m.Volume, m.VolumeDriver
		} else if p.Type == mount.TypeBind {
			p.Propagation = cmp.Or(p.Propagation, mount.PropagationRPrivate)
		}
		p.Mode = a.mountMode(c.ID, p)
		points = append(points, p)
	}
	slices.SortFunc(points, func(a, b container.MountPoint) int { return cmp.Compare(a.Destination, b.Destination) })
	return points
}

// mountMode returns the options of a mount as they were typed with -v. Without any, Docker shows z for local volumes.
func (a *API) mountMode(id string, p container.MountPoint) string {
	if r, own := a.catalog.Record(id); own {
		for _, bind := range r.Request.Host.Binds {
			if parts := strings.Split(bind, ":"); len(parts) == 3 && parts[1] == p.Destination {
				return parts[2]
			}
		}
	}
	if p.Driver == "local" {
		return "z"
	}
	return ""
}

// mountsToCome returns what a container will have mounted once it is started. Compose reads there which anonymous
// volumes to give to the container that replaces it.
func (a *API) mountsToCome(id string, asked []mount.Mount) (mounts []runtime.Mount) {
	for _, m := range asked {
		out := runtime.Mount{Type: string(m.Type), Source: m.Source, Target: m.Target, ReadOnly: m.ReadOnly}
		if m.Type == mount.TypeVolume {
			v := a.cfg.Volumes.Referred(volume.SpecOf(m), id, m.Target)
			out.Source, out.Volume, out.VolumeDriver = v.Path, v.Name, v.Driver
		} else if m.BindOptions != nil {
			out.Propagation = string(m.BindOptions.Propagation)
		}
		mounts = append(mounts, out)
	}
	return mounts
}
