package dockerapi

import (
	"fmt"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/store"
)

// namedNodesMax is the number of nodes that a warning lists.
const namedNodesMax = 5

// protectionWarnings names the protections that an update removes, and the nodes that cannot apply the protections that
// it adds. A node's proxy and firewall rules keep working while its shoald is stopped.
func protectionWarnings(v *store.View, old, next *swarm.ServiceSpec) []string {
	warnings := api.LostProtectionWarning("service "+next.Name, api.LostProtections(old, next))
	if labels.InProject(old.Labels) && !labels.InProject(next.Labels) {
		warnings = append(warnings, "service "+next.Name+" leaves project mode: to return to it, run netctl stack "+
			"deploy --project")
	}
	added := api.LostProtections(next, old)
	if len(added) == 0 {
		return warnings
	}
	var down []string
	for _, n := range v.Nodes() {
		if n.MayRunTasks() && n.Status.State == swarm.NodeStateDown {
			down = append(down, n.Description.Hostname)
		}
	}
	if slices.Sort(down); len(down) > namedNodesMax {
		down = append(down[:namedNodesMax], "...")
	}
	if len(down) > 0 {
		warnings = append(warnings, fmt.Sprintf("nodes that are down (%s) do not enforce %s, and may still serve "+
			"service %s: bring these nodes back into the swarm, or shut them down", strings.Join(down, ", "),
			strings.Join(added, " and "), next.Name))
	}
	return warnings
}

// stepProtectionWarnings is protectionWarnings for the object of a deployment step, before and after the step.
func stepProtectionWarnings(before, after *store.View, step api.StackStep) []string {
	switch step.Kind {
	case api.KindService:
		if old, next := before.ServiceByName(step.Name), after.ServiceByName(step.Name); old != nil && next != nil {
			return protectionWarnings(after, &old.Spec, &next.Spec)
		}
	case api.KindNetwork:
		if old, next := before.NetworkByName(step.Name), after.NetworkByName(step.Name); old != nil && next != nil {
			lost := labels.LostPolicies(old.Spec.Labels, next.Spec.Labels)
			return api.LostProtectionWarning("network "+step.Name, lost)
		}
	}
	return nil
}
