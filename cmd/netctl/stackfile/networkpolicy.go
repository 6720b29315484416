package stackfile

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/compose/convert"
	"github.com/docker/docker/api/types/filters"
	"github.com/docker/docker/api/types/network"
	"github.com/docker/docker/api/types/swarm"

	"shoal/cmd/netctl/client"
	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/api/routes"
)

// UpdateNetwork changes the policy labels of a network. Docker's client has no such request.
func UpdateNetwork(ctx context.Context, daemon client.Client, ref string, update api.NetworkUpdate) error {
	return daemon.Call(ctx, client.NewRequest(routes.NetworkUpdate, nil, ref).WithBody(update), nil)
}

// networkUpdater is implemented by the clients that record a deployment instead of sending it.
type networkUpdater interface {
	updateNetwork(have network.Summary, update api.NetworkUpdate) error
}

// updateNetworks applies the policy labels in the files to the stack's existing networks, which docker/cli skips. It
// runs before the services are deployed, so that a new service never starts with the previous default. It removes a
// default only in a second call afterwards, because service labels may replace that default.
func (s *Stack) updateNetworks(ctx context.Context, docker command.Cli, servicesDeployed bool) error {
	wanted, err := s.ownNetworks()
	if err != nil {
		return err
	}
	existing, err := docker.Client().NetworkList(ctx,
		network.ListOptions{Filters: filters.NewArgs(filters.Arg("label", api.LabelStack+"="+s.name))})
	if err != nil {
		return err
	}
	for _, have := range existing {
		want, used := wanted[have.Name]
		update := policyUpdate(have.Labels, want.Labels)
		if !used || update.Empty() || slices.Contains(update.RemoveLabels, labels.AllowFrom) != servicesDeployed {
			continue
		}
		fmt.Fprintf(docker.Out(), "Updating network %s (%s)\n", have.Name, describeUpdate(update))
		if recording, is := docker.Client().(networkUpdater); is {
			err = recording.updateNetwork(have, update)
		} else if s.daemon == nil {
			err = errors.New("a stack must be checked before its networks are updated")
		} else {
			err = UpdateNetwork(ctx, *s.daemon, have.ID, update)
		}
		if err != nil {
			return fmt.Errorf("failed to update network %s: %w", have.Name, err)
		}
	}
	return nil
}

// warnAboutRemovedPolicy reports the lists that a deployment removes, such as a list from `service update`.
func (a amending) warnAboutRemovedPolicy(current, next swarm.ServiceSpec) {
	for _, label := range []string{labels.AllowFrom, labels.AllowTo} {
		if value := current.Labels[label]; value != "" && next.Labels[label] == "" {
			fmt.Fprintf(a.warnings, "service %s: removing %s=%q, because the stack file does not contain that label\n",
				next.Name, label, value)
		}
	}
}

// ownNetworks returns the networks that docker/cli would create for a new stack, by name.
func (s *Stack) ownNetworks() (map[string]network.CreateOptions, error) {
	for _, key := range sorted(s.Config.Networks) {
		n := s.Config.Networks[key]
		if n.External.External && !policyUpdate(nil, n.Labels).Empty() {
			return nil, fmt.Errorf("network %s is external, so a deployment cannot set its policy: remove its "+
				"labels from the file, and use `netctl network update`", key)
		}
	}
	used := map[string]struct{}{}
	for _, service := range s.Config.Services {
		if len(service.Networks) == 0 {
			used["default"] = struct{}{}
		}
		for key := range service.Networks {
			used[key] = struct{}{}
		}
	}
	own, _ := convert.Networks(convert.NewNamespace(s.name), s.Config.Networks, used)
	return own, nil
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

func (r *rehearsal) updateNetwork(have network.Summary, update api.NetworkUpdate) error {
	before, err := r.networkText(have)
	if err != nil {
		return err
	}
	have.Labels = update.Labels(have.Labels)
	after, err := r.networkText(have)
	r.plan.Changes = slices.DeleteFunc(r.plan.Changes, isChangeOf("network", have.Name))
	r.plan.add(Change{Kind: "network", Name: have.Name, Action: "update", Fields: []string{"Labels"}}, before, after)
	return err
}

func (r *recorder) updateNetwork(have network.Summary, update api.NetworkUpdate) error {
	raw, err := json.Marshal(update)
	r.steps = append(r.steps, api.StackStep{Kind: api.KindNetwork, Name: have.Name, Spec: raw, Update: true})
	return err
}
