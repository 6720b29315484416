package labels

import (
	"maps"
	"slices"
	"strings"

	"shoal/internal/input"
)

// ServiceNames returns the names of the labels that a service can have.
func ServiceNames() (names []string) {
	for _, l := range serviceLabels {
		names = append(names, l.name)
	}
	return names
}

// Misspelled returns a warning for each label of a service that looks like a Shoal label with a misspelled
// prefix, such as shaol.scale. It is not an error, because the label may be the user's own.
func Misspelled(labels map[string]string) (warnings []string) {
	names := ServiceNames()
	for _, label := range slices.Sorted(maps.Keys(labels)) {
		meant := input.Closest(label, names)
		if meant != "" && !IsShoal(label) && !hasOtherPrefix(label, meant) {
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
