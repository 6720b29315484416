package stackfile

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal/cmd/netctl/client"
	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/api/routes"
)

// UpdateNetwork changes the policy labels of a network. Docker's client has no such request.
func UpdateNetwork(ctx context.Context, daemon client.Client, ref string, update api.NetworkUpdate) error {
	return daemon.Call(ctx, client.NewRequest(routes.NetworkUpdate, nil, ref).WithBody(update), nil)
}

// setPolicies applies the policy labels in the files to the stack's existing networks. It runs before the services are
// deployed, so that a new service never starts with the previous default.
func (n networkDeployment) setPolicies(ctx context.Context) error {
	return n.updatePolicies(ctx, false)
}

// removeDefaultPolicies applies the updates that remove a network's default. It runs after the services are deployed,
// because their labels may replace that default.
func (n networkDeployment) removeDefaultPolicies(ctx context.Context) error {
	return n.updatePolicies(ctx, true)
}

func (n networkDeployment) updatePolicies(ctx context.Context, removesDefault bool) error {
	for _, name := range sorted(n.wanted) {
		have, exists := n.existing[name]
		update := policyUpdate(have.Labels, n.wanted[name].Labels)
		if !exists || update.Empty() || slices.Contains(update.RemoveLabels, labels.AllowFrom) != removesDefault {
			continue
		}
		fmt.Fprintf(n.Progress, "Updating network %s (%s)\n", name, describeUpdate(update))
		if err := n.target.updateNetwork(ctx, have, update); err != nil {
			return failure(exists, "network", name, err)
		}
	}
	return nil
}

// warnAboutRemovedPolicy reports the restrictions that a deployment removes, such as a list from `service update`.
func (d deployment) warnAboutRemovedPolicy(current, next swarm.ServiceSpec) {
	for _, label := range []string{labels.AllowFrom, labels.AllowTo, labels.Outbound} {
		if value := current.Labels[label]; value != "" && next.Labels[label] == "" {
			fmt.Fprintf(d.Warnings, "service %s: removing %s=%q, because the stack file does not contain that label\n",
				next.Name, label, value)
		}
	}
}

// policyUpdate is like api.PolicyUpdate, but includes new labels that may be misspelled policy labels. The managers
// then reject these labels, as they do for a new network.
func policyUpdate(have, want map[string]string) api.NetworkUpdate {
	update := api.PolicyUpdate(have, want)
	for label, value := range want {
		if _, had := have[label]; !had && (labels.IsShoal(label) || labels.CheckAllowSpelling(label) != nil) {
			update.AddLabels[label] = value
		}
	}
	return update
}

func describeUpdate(update api.NetworkUpdate) string {
	var parts []string
	for _, label := range slices.Sorted(maps.Keys(update.AddLabels)) {
		parts = append(parts, fmt.Sprintf("%s=%q", label, update.AddLabels[label]))
	}
	for _, label := range update.RemoveLabels {
		parts = append(parts, "removing "+label)
	}
	return strings.Join(parts, ", ")
}
