package api

import (
	"maps"

	"shoal/control/api/labels"
)

// NetworkUpdate is the body of POST /shoal/networks/{id}/update, which changes the policy labels of a network. It
// names single labels, so concurrent updates need no version.
type NetworkUpdate struct {
	// AddLabels takes precedence over RemoveLabels.
	AddLabels    map[string]string `json:",omitempty"`
	RemoveLabels []string          `json:",omitempty"`
}

// PolicyUpdate returns the update that replaces the policy labels in have with the policy labels in want.
func PolicyUpdate(have, want map[string]string) NetworkUpdate {
	u := NetworkUpdate{AddLabels: map[string]string{}}
	for _, label := range labels.AllowNames {
		old, had := have[label]
		if value, wanted := want[label]; wanted && (!had || value != old) {
			u.AddLabels[label] = value
		} else if had && !wanted {
			u.RemoveLabels = append(u.RemoveLabels, label)
		}
	}
	return u
}

// Empty reports whether the update names no label.
func (u NetworkUpdate) Empty() bool { return len(u.AddLabels)+len(u.RemoveLabels) == 0 }

// Labels returns a copy of a network's labels with the update applied.
func (u NetworkUpdate) Labels(old map[string]string) map[string]string {
	next := map[string]string{}
	maps.Copy(next, old)
	for _, label := range u.RemoveLabels {
		delete(next, label)
	}
	maps.Copy(next, u.AddLabels)
	return next
}

// Apply returns a copy of the network with the update applied.
func (u NetworkUpdate) Apply(old *Network) *Network {
	next := old.Copy()
	next.Spec.Labels = u.Labels(old.Spec.Labels)
	return next
}
