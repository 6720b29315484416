package engineapi

import (
	"cmp"
	"context"
	"path"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"

	"shoal/control/api"
	"shoal/node/containers"
	"shoal/node/runtime"
	"shoal/node/volume"
)

// useOthers completes a request by what it takes from other containers of this node. It names them by their ids from
// now on, because names can change.
func (a *API) useOthers(ctx context.Context, w *containers.Request) error {
	h := w.Host
	if ref := h.PidMode.Container(); ref != "" {
		other, err := a.findOther(ctx, "--pid", ref)
		if err != nil {
			return err
		}
		h.PidMode = container.PidMode("container:" + other.ID)
	}
	if ref := h.IpcMode.Container(); ref != "" {
		other, err := a.findOther(ctx, "--ipc", ref)
		if err != nil {
			return err
		}
		h.IpcMode = container.IpcMode("container:" + other.ID)
	}
	return a.takeVolumes(ctx, w)
}

// findOther returns the container that a flag names. Its error is never api.NotFound, after which the Docker client
// would pull the image and try again.
func (a *API) findOther(ctx context.Context, flag, ref string) (runtime.Status, error) {
	c, err := a.Find(ctx, ref)
	if api.KindOf(err) == api.NotFound {
		err = api.Errorf(api.Invalid, "%s needs a container of this node: %v", flag, err)
	}
	return c, err
}

// takeVolumes carries out --volumes-from. At one target, a mount that the request names comes first, then that of the
// last of the other containers, then an anonymous volume.
func (a *API) takeVolumes(ctx context.Context, w *containers.Request) error {
	if len(w.Host.VolumesFrom) == 0 {
		return nil
	}
	mounts, err := containers.MountsOf(&container.Config{}, w.Host)
	if err != nil {
		return err
	}
	for _, from := range slices.Backward(w.Host.VolumesFrom) {
		ref, mode, _ := strings.Cut(from, ":")
		options := strings.Split(mode, ",")
		if ref == "" || slices.ContainsFunc(options, func(o string) bool {
			return !slices.Contains([]string{"", "ro", "rw", "z", "Z"}, o)
		}) {
			return api.Errorf(api.Invalid, "--volumes-from is CONTAINER, CONTAINER:ro or CONTAINER:rw, not %q", from)
		}
		taken, err := a.mountsFrom(ctx, ref)
		if err != nil {
			return err
		}
		for i := range taken {
			taken[i].ReadOnly = taken[i].ReadOnly || slices.Contains(options, "ro")
		}
		mounts = withMissing(mounts, taken)
	}
	w.Spec.Mounts = withMissing(mounts, w.Spec.Mounts)
	return nil
}

// withMissing adds those of more at whose targets there is no mount yet.
func withMissing(mounts, more []mount.Mount) []mount.Mount {
	for _, m := range more {
		if !slices.ContainsFunc(mounts, func(has mount.Mount) bool { return sameTarget(has.Target, m.Target) }) {
			mounts = append(mounts, m)
		}
	}
	return mounts
}

func sameTarget(a, b string) bool { return path.Clean(a) == path.Clean(b) }

// mountsFrom returns the volumes and bind mounts of another container, in the form in which a new one asks for them.
func (a *API) mountsFrom(ctx context.Context, ref string) (mounts []mount.Mount, err error) {
	c, err := a.findOther(ctx, "--volumes-from", ref)
	if err != nil {
		return nil, err
	}
	spec := a.catalog.Of(c).Spec()
	if spec == nil {
		return nil, api.Errorf(api.Invalid, "--volumes-from %s: the node no longer knows the container's task: mount "+
			"its volumes by name", ref)
	}
	asked, actual := expandedMounts(spec.Mounts, c.Mounts), c.Mounts
	if _, own := a.catalog.Record(c.ID); own {
		// It may never have run. Its anonymous volumes get their names and the files of its image by this.
		var release func()
		if actual, release, err = a.cfg.Serviceless.MountFiles(ctx, c.ID); err != nil {
			return nil, err
		}
		release()
		asked = spec.Mounts
	}
	var targets []string
	for _, m := range actual {
		targets = append(targets, m.Target)
	}
	for _, m := range volume.WithDeclared(asked, targets) { // with the volumes that its image declares
		at := slices.IndexFunc(targets, func(target string) bool { return sameTarget(target, m.Target) })
		options := *cmp.Or(m.VolumeOptions, &mount.VolumeOptions{})
		switch {
		case m.Type == mount.TypeBind:
			mounts = append(mounts, m)
		case m.Type == mount.TypeCluster || strings.Contains(options.Subpath, "{{"):
			return nil, api.Errorf(api.Invalid, "--volumes-from %s: what it has at %s is for tasks only: mount its "+
				"other volumes by name", ref, m.Target)
		case m.Type == mount.TypeVolume && at >= 0:
			m.Source = actual[at].Volume
			m.VolumeOptions = &mount.VolumeOptions{NoCopy: true, Subpath: options.Subpath}
			mounts = append(mounts, m)
		}
	}
	return mounts, nil
}

// Privilege implements remote.Containers.
func (a *API) Privilege(ctx context.Context, ref string, exec bool) (flag string, err error) {
	var c runtime.Status
	if exec {
		_, c, err = a.findExec(ctx, ref)
	} else {
		c, err = a.Find(ctx, ref)
	}
	if err != nil {
		return "", err
	}
	spec, err := a.cfg.Runtime.Spec(ctx, c.ID) // it tells also if the container's record is damaged
	if err != nil {
		return "", err
	}
	if r, own := a.catalog.Record(c.ID); own { // the runtime learns of the options with the first start
		r.Request.Customize(&spec)
	}
	return spec.Privilege(), nil
}
