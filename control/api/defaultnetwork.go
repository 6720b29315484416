package api

import (
	"maps"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api/labels"
)

// DefaultDriver returns the value of labels.DefaultDriver, or its default.
func DefaultDriver(set map[string]string) string {
	if set[labels.DefaultDriver] == DriverBridge {
		return DriverBridge
	}
	return "overlay"
}

// KeepDefaultDriver sets labels.DefaultDriver, unless the spec has that label or driver is "".
func KeepDefaultDriver(spec *swarm.Spec, driver string) {
	if _, has := spec.Labels[labels.DefaultDriver]; has || driver == "" {
		return
	}
	set := map[string]string{labels.DefaultDriver: driver}
	maps.Copy(set, spec.Labels)
	spec.Labels = set
}
