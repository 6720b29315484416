package dockerapi

import (
	"maps"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/internal/redact"
)

// restoreMasked replaces the options that were masked for a reader or a deployer by the stored options, so that a spec
// that was read and sent back keeps its credentials. It rejects masked options that were edited or have no stored
// counterpart, because a password must not follow a change to another server. old is nil for a new service.
func restoreMasked(spec *swarm.ServiceSpec, old *api.Service) error {
	stored := &swarm.ServiceSpec{}
	if old != nil {
		stored = &old.Spec
	}
	if d, was := spec.TaskTemplate.LogDriver, stored.TaskTemplate.LogDriver; d != nil {
		if was != nil && was.Name == d.Name && isMaskOf(d.Options, was.Options, redact.LogOptions(was.Options)) {
			d.Options = maps.Clone(was.Options)
		} else if name := redact.MaskedOption(d.Options); name != "" {
			return errMasked(name, "log driver "+d.Name)
		}
	}
	storedDrivers := map[string]*mount.Driver{}
	for _, m := range containerOf(stored).Mounts {
		storedDrivers[m.Target] = volumeDriverOf(m)
	}
	for _, m := range containerOf(spec).Mounts {
		d, was := volumeDriverOf(m), storedDrivers[m.Target]
		if d == nil {
			continue
		}
		if was != nil && was.Name == d.Name &&
			isMaskOf(d.Options, was.Options, redact.VolumeOptions(was.Name, was.Options)) {
			d.Options = maps.Clone(was.Options)
		} else if name := redact.MaskedOption(d.Options); name != "" {
			return errMasked(name, "the volume at "+m.Target)
		}
	}
	return nil
}

// isMaskOf reports whether the options of a request stand for the stored options, whose masked form is masked.
func isMaskOf(requested, stored, masked map[string]string) bool {
	return redact.MaskedOption(requested) != "" && (maps.Equal(requested, masked) || maps.Equal(requested, stored))
}

func volumeDriverOf(m mount.Mount) *mount.Driver {
	if m.VolumeOptions == nil {
		return nil
	}
	return m.VolumeOptions.DriverConfig
}

func errMasked(option, owner string) error {
	return api.Errorf(api.Invalid, "the option %s of %s contains %s, which masks a credential for users who are not "+
		"admins: replace it with the real value", option, owner, redact.Mask)
}
