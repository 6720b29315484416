package labels

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"shoal/internal/input"
)

// Misspelled returns a warning for each label of a service that looks like a Shoal label with a misspelled
// prefix, such as shaol.scale. It is not an error, because the label may be the user's own.
func Misspelled(labels map[string]string) (warnings []string) {
	names := Names(Service)
	for _, label := range slices.Sorted(maps.Keys(labels)) {
		meant := input.Closest(label, names)
		if meant != "" && !IsShoal(label) && !hasOtherPrefix(label, meant) {
			warnings = append(warnings, "label "+label+" has no effect in Shoal (did you mean "+meant+"?)")
		}
	}
	return warnings
}

// CheckAllowSpelling returns an error for a label without Shoal's prefix that resembles a network policy label. A
// warning is not enough for these labels, because ignoring them leaves a service open.
func CheckAllowSpelling(label string) error {
	if IsShoal(label) {
		return nil
	}
	lower := strings.ToLower(input.Trim(label))
	if meant := input.Closest(lower, AllowNames); meant != "" && !hasOtherPrefix(lower, meant) {
		return fmt.Errorf("the label name is misspelled: use %s", meant)
	}
	if strings.HasPrefix(lower, prefix+"allow") {
		return fmt.Errorf("the label name is misspelled: use one of %s", strings.Join(AllowNames, ", "))
	}
	return nil
}

// CheckNetworkSpelling returns an error for a label with Shoal's prefix that resembles a policy label of a network.
func CheckNetworkSpelling(label string) error {
	if hint := input.Suggest(label, AllowNames); hint != "" && IsShoal(label) && !slices.Contains(AllowNames, label) {
		return fmt.Errorf("unknown label%s", hint)
	}
	return nil
}

// hasOtherPrefix reports whether a label differs from a Shoal label only in a prefix that is not close to "shoal", as
// shop.scale does.
func hasOtherPrefix(label, shoalLabel string) bool {
	prefix, sameRest := strings.CutSuffix(label, strings.TrimPrefix(shoalLabel, "shoal"))
	return sameRest && input.Closest(prefix, []string{"shoal"}) == ""
}
