package validate

import (
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/mount"

	"shoal/control/api"
)

// Mounts returns an Invalid error, with Docker's text where Docker has one, unless a node can make all mounts as
// they are specified. Only the node checks a text with a template.
func Mounts(mounts []mount.Mount) error { return Change(MountRules, mounts) }

// MountRules refuses mounts that no node can make.
func MountRules(r *Violations, mounts []mount.Mount) {
	targets := map[string]bool{}
	for _, m := range mounts {
		r.Add("Mounts", m, checkMount(m))
		target := path.Clean(m.Target)
		if targets[target] {
			r.Add("Mounts.Target", target, api.Errorf(api.Invalid, "ContainerSpec: duplicate mount point: %s",
				m.Target))
		}
		targets[target] = true
	}
}

func checkMount(m mount.Mount) error {
	check := map[mount.Type]func(mount.Mount) string{
		mount.TypeBind: checkBind, mount.TypeVolume: checkVolume, mount.TypeTmpfs: checkTmpfs,
		mount.TypeCluster: checkClusterMount,
	}[m.Type]
	switch {
	case m.Type == mount.TypeNamedPipe:
		return api.Errorf(api.Invalid, "mount %s: the type npipe is only supported on Windows", m.Target)
	case check == nil:
		return api.Errorf(api.Invalid, "invalid MountType: %q: use bind, volume, tmpfs or cluster", m.Type)
	}
	why := checkTarget(m.Target)
	switch {
	case why != "":
	case m.ImageOptions != nil:
		why = "field ImageOptions must not be specified"
	case m.ClusterOptions != nil && m.Type != mount.TypeCluster:
		why = "field ClusterOptions must not be specified"
	default:
		why = check(m)
	}
	if why != "" {
		return api.Errorf(api.Invalid, "invalid mount config for type %q: %s", m.Type, why)
	}
	if o := m.VolumeOptions; o != nil && o.DriverConfig != nil && m.Type == mount.TypeVolume {
		if err := VolumeOptions(o.DriverConfig.Name, o.DriverConfig.Options); err != nil {
			return api.Errorf(api.Invalid, "volume %s: %w", m.Source, err)
		}
	}
	return nil
}

// isTemplate reports whether a text gets its value only on the task's node.
func isTemplate(text string) bool { return strings.Contains(text, "{{") }

func checkTarget(target string) string {
	switch {
	case target == "":
		return "field Target must not be empty"
	case isTemplate(target):
	case !path.IsAbs(target):
		return "invalid mount path: '" + target + "' mount path must be absolute"
	case path.Clean(target) == "/":
		return "invalid specification: destination can't be '/'"
	}
	return ""
}

func checkBind(m mount.Mount) string {
	switch o := m.BindOptions; {
	case m.VolumeOptions != nil:
		return "field VolumeOptions must not be specified"
	case m.TmpfsOptions != nil:
		return "field TmpfsOptions must not be specified"
	case m.Source == "":
		return "field Source must not be empty"
	case !path.IsAbs(m.Source) && !isTemplate(m.Source):
		return "invalid mount path: '" + m.Source + "' mount path must be absolute"
	case o == nil:
	case o.Propagation != "" && !slices.Contains(mount.Propagations, o.Propagation):
		return "invalid propagation mode: " + string(o.Propagation)
	case !m.ReadOnly && (o.ReadOnlyNonRecursive || o.ReadOnlyForceRecursive):
		return "mount options conflict: bind-recursive=writable and bind-recursive=readonly require a read-only mount"
	case o.ReadOnlyNonRecursive && o.ReadOnlyForceRecursive:
		return "mount options conflict: ReadOnlyNonRecursive && BindOptions.ReadOnlyForceRecursive"
	}
	return ""
}

func checkVolume(m mount.Mount) string {
	switch o := m.VolumeOptions; {
	case m.BindOptions != nil:
		return "field BindOptions must not be specified"
	case m.TmpfsOptions != nil:
		return "field TmpfsOptions must not be specified"
	case m.ReadOnly && m.Source == "":
		return "must not set ReadOnly mode when using anonymous volumes"
	case o == nil || o.Subpath == "":
	case m.Source == "":
		return "must not set Subpath when using anonymous volumes"
	case !filepath.IsLocal(o.Subpath):
		return "subpath must be a relative path within the volume"
	}
	return ""
}

func checkTmpfs(m mount.Mount) string {
	switch {
	case m.BindOptions != nil:
		return "field BindOptions must not be specified"
	case m.VolumeOptions != nil:
		return "field VolumeOptions must not be specified"
	case m.Source != "":
		return "field Source must not be specified"
	case m.TmpfsOptions == nil:
		return ""
	}
	for _, option := range m.TmpfsOptions.Options {
		switch {
		case len(option) < 1 || len(option) > 2:
			return "invalid option array length"
		case !isTmpfsOption(option):
			return "invalid option: " + strings.Join(option, "=")
		}
	}
	return ""
}

// isTmpfsOption reports whether a service's tmpfs may have an option, which is a name or a name and a value. The
// options dev and suid are left out, because deployers may mount a tmpfs.
func isTmpfsOption(option []string) bool {
	if len(option) == 1 {
		return slices.Contains([]string{"exec", "noexec", "nosuid", "nodev", "atime", "noatime", "relatime"}, option[0])
	}
	_, err := strconv.ParseUint(option[1], 10, 32)
	return err == nil && slices.Contains([]string{"uid", "gid", "nr_inodes"}, option[0])
}
