package containers

import (
	"cmp"
	"context"
	"path"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"

	"shoal/control/api"
	"shoal/node/runtime"
	"shoal/node/volume"
)

// Create creates a standalone container and returns its ID. The request may refer to any container of the node.
func (l Catalog) Create(ctx context.Context, w Request) (string, error) {
	if err := l.resolveReferences(ctx, &w); err != nil {
		return "", err
	}
	return l.Standalone.Create(ctx, w)
}

// resolveReferences applies --pid, --ipc and --volumes-from. It replaces the names of the other containers with their
// IDs, because names can change.
func (l Catalog) resolveReferences(ctx context.Context, w *Request) error {
	h := w.Host
	if ref := h.PidMode.Container(); ref != "" {
		other, err := l.findOther(ctx, "--pid", ref)
		if err != nil {
			return err
		}
		h.PidMode = container.PidMode("container:" + other.ID)
	}
	if ref := h.IpcMode.Container(); ref != "" {
		other, err := l.findOther(ctx, "--ipc", ref)
		if err != nil {
			return err
		}
		h.IpcMode = container.IpcMode("container:" + other.ID)
	}
	return l.takeVolumes(ctx, w)
}

// findOther returns the container that a flag names. Its error is never api.NotFound, after which the Docker client
// would pull the image and try again.
func (l Catalog) findOther(ctx context.Context, flag, ref string) (Container, error) {
	c, err := l.Find(ctx, ref)
	if api.KindOf(err) == api.NotFound {
		err = api.Errorf(api.Invalid, "%s requires a container on this node: %v", flag, err)
	}
	return c, err
}

// takeVolumes carries out --volumes-from. At one target, a mount that the request names comes first, then that of the
// last of the other containers, then an anonymous volume.
func (l Catalog) takeVolumes(ctx context.Context, w *Request) error {
	if len(w.Host.VolumesFrom) == 0 {
		return nil
	}
	mounts, err := mountsOf(&container.Config{}, w.Host)
	if err != nil {
		return err
	}
	for _, from := range slices.Backward(w.Host.VolumesFrom) {
		ref, mode, _ := strings.Cut(from, ":")
		options := strings.Split(mode, ",")
		if ref == "" || slices.ContainsFunc(options, func(o string) bool {
			return !slices.Contains([]string{"", "ro", "rw", "z", "Z"}, o)
		}) {
			return api.Errorf(api.Invalid, "invalid --volumes-from %q: use CONTAINER, CONTAINER:ro or CONTAINER:rw",
				from)
		}
		taken, err := l.mountsFrom(ctx, ref)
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
func (l Catalog) mountsFrom(ctx context.Context, ref string) (mounts []mount.Mount, err error) {
	c, err := l.findOther(ctx, "--volumes-from", ref)
	if err != nil {
		return nil, err
	}
	spec := c.Spec()
	if spec == nil {
		return nil, api.Errorf(api.Invalid, "--volumes-from %s: the container's task no longer exists on this node: "+
			"mount its volumes by name", ref)
	}
	asked, actual := ExpandedMounts(spec.Mounts, c.Mounts), c.Mounts
	if _, own := l.Record(c.ID); own {
		// It may never have run. Its anonymous volumes get their names and the files of its image by this.
		var release func()
		if actual, release, err = l.Standalone.MountFiles(ctx, c.ID); err != nil {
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
			return nil, api.Errorf(api.Invalid, "--volumes-from %s: the mount at %s is only available to service "+
				"tasks: mount the other volumes by name", ref, m.Target)
		case m.Type == mount.TypeVolume && at >= 0:
			m.Source = actual[at].Volume
			m.VolumeOptions = &mount.VolumeOptions{NoCopy: true, Subpath: options.Subpath}
			mounts = append(mounts, m)
		}
	}
	return mounts, nil
}

// ExpandedMounts returns the mounts of a service's task as its container has them: the templates in them are expanded.
// actual has them in the same order.
func ExpandedMounts(asked []mount.Mount, actual []runtime.Mount) []mount.Mount {
	out := slices.Clone(asked)
	for i := range out[:min(len(out), len(actual))] {
		out[i].Target = actual[i].Target
		if strings.Contains(out[i].Source, "{{") {
			out[i].Source = cmp.Or(actual[i].Volume, actual[i].Source)
		}
	}
	return out
}
