package api

import (
	"maps"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api/labels"
)

// DefaultDriver returns the value of labels.DefaultDriver, or its default.
func DefaultDriver(set map[string]string) string {
	if labels.Value(set, labels.DefaultDriver) == DriverBridge {
		return DriverBridge
	}
	return "overlay"
}

// KeepLabel sets a label of the swarm, unless the spec has that label or value is "".
func KeepLabel(spec *swarm.Spec, label, value string) {
	if _, has := spec.Labels[label]; has || value == "" {
		return
	}
	set := map[string]string{label: value}
	maps.Copy(set, spec.Labels)
	spec.Labels = set
}
