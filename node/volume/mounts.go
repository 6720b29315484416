package volume

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"

	"github.com/moby/moby/api/types/mount"
)

// SpecOf returns which volume a mount of type volume asks for. Its name is "" for an anonymous one.
func SpecOf(m mount.Mount) Spec {
	spec := Spec{Name: m.Source}
	if o := m.VolumeOptions; o != nil {
		spec.Labels = o.Labels
		if o.DriverConfig != nil {
			spec.Driver, spec.Options = o.DriverConfig.Name, o.DriverConfig.Options
		}
	}
	return spec
}

// UseOf returns how a container uses the volume of a mount. fill writes the first content of an empty volume, unless
// the mount says that it stays empty.
func UseOf(m mount.Mount, container, task string, fill func(ctx context.Context, dir string) error) Use {
	u := Use{Spec: SpecOf(m), Container: container, Task: task, Target: m.Target, Fill: fill}
	if o := m.VolumeOptions; o != nil {
		u.Subpath = o.Subpath
		if o.NoCopy {
			u.Fill = nil
		}
	}
	return u
}

// WithDeclared adds an anonymous volume for each path that the image declares as a volume and at which the container
// has no mount of its own.
func WithDeclared(mounts []mount.Mount, declared []string) []mount.Mount {
	all := slices.Clone(mounts)
	for _, target := range declared {
		target = path.Clean(target)
		if !slices.ContainsFunc(all, func(m mount.Mount) bool { return path.Clean(m.Target) == target }) {
			all = append(all, mount.Mount{Type: mount.TypeVolume, Target: target})
		}
	}
	return all
}

// CreateSource makes the directory that a container mounts from the node, unless something is there: a directory, but
// also a file or a socket.
func CreateSource(path string) error {
	if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
		return nil // whatever else is wrong with it, the mount says
	}
	if err := os.MkdirAll(path, 0o755); err != nil {
		return fmt.Errorf("create the bind mount source: %w", err)
	}
	return nil
}
