package api

import (
	"maps"

	"github.com/moby/moby/api/types/swarm"
)

// LabelDefaultDriver on the swarm selects the driver of a network that a client creates on a manager without naming
// one, as Docker Compose does. New clusters have the value bridge. Without the label it is overlay, which is what
// earlier releases did.
const LabelDefaultDriver = "shoal.network.default-driver"

// DefaultDriver returns the value of LabelDefaultDriver, or its default.
func DefaultDriver(labels map[string]string) string {
	if labels[LabelDefaultDriver] == DriverBridge {
		return DriverBridge
	}
	return "overlay"
}

// KeepDefaultDriver sets LabelDefaultDriver, unless the spec has that label or driver is "".
func KeepDefaultDriver(spec *swarm.Spec, driver string) {
	if _, has := spec.Labels[LabelDefaultDriver]; has || driver == "" {
		return
	}
	labels := map[string]string{LabelDefaultDriver: driver}
	maps.Copy(labels, spec.Labels)
	spec.Labels = labels
}
