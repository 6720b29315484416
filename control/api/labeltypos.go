package api

import (
	"maps"
	"slices"
	"strings"

	"shoal/internal/input"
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
		meant := input.Closest(label, names)
		if meant != "" && !IsPolicyLabel(label) && !hasOtherPrefix(label, meant) {
			warnings = append(warnings, "label "+label+" has no effect in Shoal (did you mean "+meant+"?)")
		}
	}
	return warnings
}

// hasOtherPrefix reports whether a label differs from a Shoal label only in a prefix that is not close to "shoal", as
// shop.scale does.
func hasOtherPrefix(label, shoalLabel string) bool {
	prefix, sameRest := strings.CutSuffix(label, strings.TrimPrefix(shoalLabel, "shoal"))
	return sameRest && input.Closest(prefix, []string{"shoal"}) == ""
}
