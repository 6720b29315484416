package validate

import (
	"cmp"
	"regexp"
	"slices"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/volume"

	"shoal/control/api"
)

var volumeName = regexp.MustCompile(`^[a-zA-Z0-9][a-zA-Z0-9_.-]+$`)

// NewClusterVolumeSpec returns what a request to create a cluster volume asks for, with Docker's defaults, or an error
// if no driver can make such a volume. It does not look at secrets.
func NewClusterVolumeSpec(r *volume.CreateRequest) (api.ClusterVolumeSpec, error) {
	spec := api.ClusterVolumeSpec{
		Annotations: swarm.Annotations{Name: r.Name, Labels: r.Labels}, Driver: r.Driver, Options: r.DriverOpts,
		ClusterVolumeSpec: *r.ClusterVolumeSpec,
	}
	mode := volume.AccessMode{}
	if spec.AccessMode != nil {
		mode = *spec.AccessMode
	}
	mode.Scope = cmp.Or(mode.Scope, volume.ScopeSingleNode)
	mode.Sharing = cmp.Or(mode.Sharing, volume.SharingNone)
	if mode.BlockVolume == nil && mode.MountVolume == nil {
		mode.MountVolume = &volume.TypeMount{}
	}
	spec.AccessMode, spec.Availability = &mode, cmp.Or(spec.Availability, volume.AvailabilityActive)
	return spec, Change(ClusterVolumeRules, &spec)
}

// ClusterVolumeRules refuses what no driver can make.
func ClusterVolumeRules(r *Violations, s *api.ClusterVolumeSpec) {
	r.Add("AccessMode", s.AccessMode, checkAccessMode(s.AccessMode))
	if !slices.Contains([]volume.Availability{volume.AvailabilityActive, volume.AvailabilityPause,
		volume.AvailabilityDrain}, s.Availability) {
		r.Add("Availability", s.Availability, api.Errorf(api.Invalid,
			"invalid cluster volume availability %q: use active, pause or drain", s.Availability))
	}
	if size := s.CapacityRange; size != nil && (size.RequiredBytes < 0 || size.LimitBytes < 0 ||
		size.LimitBytes > 0 && size.LimitBytes < size.RequiredBytes) {
		r.Add("CapacityRange", size, api.Errorf(api.Invalid, "invalid cluster volume size: required bytes (%d) and "+
			"limit bytes (%d) must not be negative, and the limit must not be below the required size",
			size.RequiredBytes, size.LimitBytes))
	}
	if s.Driver == "" || s.Driver == api.LocalVolumeDriver {
		r.Add("Driver", s.Driver, api.Errorf(api.Invalid,
			"a cluster volume requires a CSI driver (--driver): the local driver stores volumes on a single node"))
	}
	if !volumeName.MatchString(s.Name) {
		r.Add("Name", s.Name, api.Errorf(api.Invalid,
			"invalid cluster volume name %q: only [a-zA-Z0-9][a-zA-Z0-9_.-] are allowed", s.Name))
	}
}

func checkAccessMode(m *volume.AccessMode) error {
	switch {
	case !slices.Contains([]volume.Scope{volume.ScopeSingleNode, volume.ScopeMultiNode}, m.Scope):
		return api.Errorf(api.Invalid, "invalid cluster volume scope %q: use single or multi", m.Scope)
	case !slices.Contains([]volume.SharingMode{volume.SharingNone, volume.SharingReadOnly, volume.SharingOneWriter,
		volume.SharingAll}, m.Sharing):
		return api.Errorf(api.Invalid, "invalid cluster volume sharing %q: use none, readonly, onewriter or all",
			m.Sharing)
	case m.BlockVolume != nil && m.MountVolume != nil:
		return api.Errorf(api.Invalid, "a cluster volume must have the type mount or block, not both")
	}
	return nil
}

func checkClusterMount(m mount.Mount) string {
	switch {
	case m.BindOptions != nil:
		return "field BindOptions must not be specified"
	case m.VolumeOptions != nil:
		return "field VolumeOptions must not be specified"
	case m.TmpfsOptions != nil:
		return "field TmpfsOptions must not be specified"
	case m.Source == "":
		return "field Source must not be empty: use the name of a cluster volume, or group:NAME"
	case isTemplate(m.Source) || isTemplate(m.Target):
		return "templates are not supported in cluster mounts: use a volume group to give each task its own volume"
	}
	return ""
}
