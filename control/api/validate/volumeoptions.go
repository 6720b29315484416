package validate

import (
	"maps"
	"net/url"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/volume"

	"shoal/control/api"
)

// VolumeName returns an Invalid error unless a node can make a volume of that name. Drivers besides local have
// names of their own.
func VolumeName(driver, name string) error {
	switch {
	case driver != "" && driver != api.LocalVolumeDriver:
	case len(name) == 1:
		return api.Errorf(api.Invalid, "volume name is too short, names should be at least two alphanumeric characters")
	case !volumeName.MatchString(name):
		return api.Errorf(api.Invalid, "%q includes invalid characters for a local volume name, only %q are allowed. "+
			"If you intended to pass a host directory, use absolute path", name, "[a-zA-Z0-9][a-zA-Z0-9_.-]")
	}
	return nil
}

// VolumeOptions returns an Invalid error unless a driver can make a volume with the options, as far as the options
// alone tell. Only the driver local is checked; every other one checks its own options when it makes the volume.
func VolumeOptions(driver string, options map[string]string) error {
	if driver != "" && driver != api.LocalVolumeDriver || len(options) == 0 {
		return nil
	}
	for _, name := range slices.Sorted(maps.Keys(options)) {
		switch name {
		case "type", "o", "device":
		case "size":
			return api.Errorf(api.Invalid, "quota size requested but no quota support: limit the size of the "+
				"underlying file system, or use a tmpfs volume with the option o: size=%s", options[name])
		default:
			return api.Errorf(api.Invalid, "invalid option: %q", name)
		}
	}
	for _, name := range []string{"type", "device"} { // an empty value would make a plain directory of the volume
		if options[name] == "" {
			return api.Errorf(api.Invalid, "missing required option: %q", name)
		}
	}
	return checkMountOptions(options["type"], options["device"], options["o"])
}

func checkMountOptions(kind, device, text string) error {
	list := strings.Split(text, ",")
	if kind == "none" && !slices.Contains(list, "bind") && !slices.Contains(list, "rbind") {
		return api.Errorf(api.Invalid, "a volume of type none mounts a host directory and requires the option o: bind")
	}
	if kind == "cifs" {
		if share, err := url.Parse(device); err != nil {
			return api.Errorf(api.Invalid, "error parsing mount device url: %w", err)
		} else if share.Port() != "" {
			return api.Errorf(api.Invalid, "port not allowed in CIFS device URL, include 'port' in 'o='")
		}
	}
	return nil
}

// VolumeRequest returns an error for what neither a node nor a storage driver does for docker volume create.
func VolumeRequest(r *volume.CreateRequest) error {
	if r.ClusterVolumeSpec != nil {
		if _, err := NewClusterVolumeSpec(r); err != nil {
			return err
		}
	}
	if err := ForeignLabels("volume", r.Labels); err != nil {
		return err
	}
	return Fields("", r)
}
