package containers

import (
	"maps"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/docker/go-units"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"

	"shoal/control/api"
	"shoal/control/api/validate"
	"shoal/node/runtime"
	"shoal/node/volume"
)

// mountsOf merges the mounts that a request has in Mounts, Binds, Tmpfs and Volumes.
func mountsOf(c *container.Config, h *container.HostConfig) ([]mount.Mount, error) {
	if err := validate.Mounts(h.Mounts); err != nil {
		return nil, err
	}
	for _, m := range h.Mounts {
		if m.Type == mount.TypeCluster {
			return nil, api.Errorf(api.Invalid, "only services can use cluster volumes: use a local volume for the "+
				"mount at %s", m.Target)
		}
		if m.VolumeOptions != nil {
			if err := validate.ForeignLabels("volume", m.VolumeOptions.Labels); err != nil {
				return nil, err
			}
		}
	}
	mounts := slices.Clone(h.Mounts)
	for _, bind := range h.Binds {
		m, err := bindOf(bind, h.VolumeDriver)
		if err != nil {
			return nil, err
		}
		mounts = append(mounts, m)
	}
	for _, target := range slices.Sorted(maps.Keys(h.Tmpfs)) {
		m, err := tmpfsOf(target, h.Tmpfs[target])
		if err != nil {
			return nil, err
		}
		mounts = append(mounts, m)
	}
	named := len(mounts)
	mounts = volume.WithDeclared(mounts, slices.Sorted(maps.Keys(c.Volumes)))
	for i := range mounts[named:] {
		setDriver(&mounts[named+i], h.VolumeDriver)
	}
	targets := map[string]bool{}
	for _, m := range mounts {
		target := path.Clean(m.Target)
		if !path.IsAbs(target) {
			return nil, runtime.Invalid(
				"invalid mount config for type %q: invalid mount path: '%s' mount path must be absolute",
				m.Type, m.Target)
		}
		if targets[target] {
			return nil, api.Errorf(api.Invalid, "Duplicate mount point: %s", m.Target)
		}
		targets[target] = true
	}
	return mounts, nil
}

// setDriver gives a volume the driver that --volume-driver names.
func setDriver(m *mount.Mount, driver string) {
	if driver != "" {
		m.VolumeOptions = &mount.VolumeOptions{DriverConfig: &mount.Driver{Name: driver}}
	}
}

// bindOf parses source:target[:options]. A source that is not an absolute path is the name of a volume.
func bindOf(text, driver string) (m mount.Mount, err error) {
	parts := strings.Split(text, ":")
	if len(parts) < 2 || len(parts) > 3 || parts[0] == "" {
		return m, api.Errorf(api.Invalid, "invalid volume specification: '%s'", text)
	}
	m = mount.Mount{Type: mount.TypeVolume, Source: parts[0], Target: parts[1]}
	if strings.HasPrefix(m.Source, "/") { // Docker creates a missing directory
		m.Type, m.BindOptions = mount.TypeBind, &mount.BindOptions{CreateMountpoint: true}
	} else {
		setDriver(&m, driver)
	}
	if len(parts) < 3 {
		return m, nil
	}
	for _, option := range strings.Split(parts[2], ",") {
		switch p := mount.Propagation(option); {
		case option == "ro":
			m.ReadOnly = true
		case slices.Contains([]string{"", "rw", "z", "Z", "consistent", "cached", "delegated"}, option):
		case option == "nocopy" && m.Type == mount.TypeVolume:
			if m.VolumeOptions == nil {
				m.VolumeOptions = &mount.VolumeOptions{}
			}
			m.VolumeOptions.NoCopy = true
		case m.BindOptions != nil && slices.Contains(mount.Propagations, p):
			m.BindOptions.Propagation = p
		default:
			return m, api.Errorf(api.Invalid, "invalid mode: %s", parts[2])
		}
	}
	return m, nil
}

// tmpfsFlags are the options of --tmpfs without a value, and tmpfsValues those with one, besides size and mode.
var (
	tmpfsFlags = []string{"rw", "exec", "noexec", "suid", "nosuid", "dev", "nodev", "sync", "async", "dirsync", "atime",
		"noatime", "diratime", "nodiratime", "relatime", "norelatime", "strictatime", "nostrictatime"}
	tmpfsValues = []string{"uid", "gid", "nr_inodes", "nr_blocks", "mpol"}
)

// tmpfsOf parses the options of --tmpfs, which are those of mount(8).
func tmpfsOf(target, options string) (mount.Mount, error) {
	m := mount.Mount{Type: mount.TypeTmpfs, Target: target, TmpfsOptions: &mount.TmpfsOptions{}}
	for _, option := range strings.Split(options, ",") {
		name, value, _ := strings.Cut(option, "=")
		var err error
		switch {
		case option == "":
		case option == "ro":
			m.ReadOnly = true
		case name == "size":
			m.TmpfsOptions.SizeBytes, err = units.RAMInBytes(value)
		case name == "mode":
			var mode uint64
			mode, err = strconv.ParseUint(value, 8, 12)
			m.TmpfsOptions.Mode = os.FileMode(mode)
		case slices.Contains(tmpfsFlags, option):
			m.TmpfsOptions.Options = append(m.TmpfsOptions.Options, []string{option})
		case slices.Contains(tmpfsValues, name) && value != "":
			m.TmpfsOptions.Options = append(m.TmpfsOptions.Options, []string{name, value})
		default:
			err = strconv.ErrSyntax
		}
		if err != nil {
			return m, api.Errorf(api.Invalid, "invalid tmpfs option %q", option)
		}
	}
	return m, nil
}
