package api

import (
	"maps"
	"slices"

	"shoal/control/input"
)

func serviceLabelNames() (names []string) {
	for _, l := range serviceLabels {
		names = append(names, l.name)
	}
	return names
}

// MisspelledLabels returns a warning for each label of a service that looks like a Shoal label with a misspelled
// prefix, such as shaol.scale. It is not an error, because the label may be the user's own.
func MisspelledLabels(labels map[string]string) (warnings []string) {
	names := serviceLabelNames()
	for _, label := range slices.Sorted(maps.Keys(labels)) {
		if meant := input.Closest(label, names); meant != "" && !IsPolicyLabel(label) {
			warnings = append(warnings, "label "+label+" has no effect in Shoal (did you mean "+meant+"?)")
		}
	}
	return warnings
}
