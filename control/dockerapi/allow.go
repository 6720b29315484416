package dockerapi

import (
	"maps"
	"net/http"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/access"
	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/api/routes"
	"shoal/control/api/validate"
	"shoal/control/dockerapi/wire"
	"shoal/control/store"
)

// allowRules rejects a service whose network policy some node cannot enforce. The policy includes the defaults of the
// service's networks.
func allowRules(r *validate.Violations, v *store.View, spec *swarm.ServiceSpec) {
	bridgeFilterRules(r, v, "", spec.Labels)
	for _, a := range spec.TaskTemplate.Networks {
		if n, err := networkOf(v, a.Target); err == nil {
			bridgeFilterRules(r, v, " of network "+n.Spec.Name, n.Spec.Labels)
		}
	}
	if !validate.NeedsClientAddrs(spec) {
		return
	}
	if nodes := nodesWithout(v, api.MissingClientAddrs); nodes != "" {
		r.Add("client addresses", spec.Labels[labels.AllowFrom], api.Errorf(api.Invalid, "label %s: client addresses "+
			"cannot be checked, because the routing mesh uses SNAT while a node cannot preserve them: %s: upgrade the "+
			"kernel of those nodes, or publish the ports with mode=host", labels.AllowFrom, nodes))
	}
}

// unpublishedPolicy returns a spec with the service's client list and without published ports. It counts as already
// accepted, so that a service can stop publishing and keep the list for later, as netctl migrate requires.
func unpublishedPolicy(s *api.Service) *swarm.ServiceSpec {
	var spec swarm.ServiceSpec
	spec.Name, spec.Labels = s.Spec.Name, maps.Clone(s.Spec.Labels)
	maps.DeleteFunc(spec.Labels, func(label, _ string) bool {
		return label != labels.AllowFrom && label != api.LabelStack
	})
	spec.TaskTemplate.ContainerSpec = s.Spec.TaskTemplate.ContainerSpec
	return &spec
}

// bridgeFilterRules requires bridge filtering on every node, because a client on any node could otherwise use the
// address of an allowed task. owner follows the label's name in the error.
func bridgeFilterRules(r *validate.Violations, v *store.View, owner string, set map[string]string) {
	for _, label := range labels.PolicyLabels(set) {
		if nodes := nodesWithout(v, api.MissingBridgeFilter); nodes != "" {
			r.Add("bridge filter for "+label+owner, set[label], api.Errorf(api.Invalid, "label %s%s: network policy "+
				"cannot be enforced, because tasks can spoof addresses on some nodes: %s: use a kernel with "+
				"CONFIG_NF_TABLES_BRIDGE on those nodes, or remove them from the swarm", label, owner, nodes))
		}
	}
}

// nodesWithout lists the nodes that report a key of Capabilities.Missing, with their reasons. It returns "" if there
// are none. As in checkBalancers, nodes that are down do not count.
func nodesWithout(v *store.View, feature string) string {
	byReason := map[string][]string{}
	for _, n := range v.Nodes() {
		if why, missing := n.Capabilities.Missing[feature]; missing && n.Status.State != swarm.NodeStateDown {
			reason := " (" + why + ")"
			byReason[reason] = append(byReason[reason], n.Description.Hostname)
		}
	}
	return nodesByReason(byReason)
}

// networkRules returns the rules for the labels of a cluster network.
func networkRules(v *store.View) func(*validate.Violations, *swarm.NetworkSpec) {
	return func(r *validate.Violations, spec *swarm.NetworkSpec) {
		validate.NetworkLabelRules(r, spec)
		validate.LabelVersionRules(r, spec.Labels, v.Cluster(), v.Nodes)
		bridgeFilterRules(r, v, "", spec.Labels)
	}
}

func (a *API) mountNetworkUpdate(rt *wire.Router) {
	rt.Handle(routes.NetworkUpdate, a.onManager(a.updateNetwork))
}

// updateNetwork changes the policy labels of an overlay network.
func (a *API) updateNetwork(w http.ResponseWriter, r *http.Request, vars map[string]string) error {
	var update api.NetworkUpdate
	if err := wire.ReadJSON(r, &update); err != nil {
		return err
	}
	found, err := pickNetwork(a.networksLike(vars["id"]), vars["id"], "")
	if err != nil {
		return err
	}
	if found.Scope != scopeSwarm {
		return api.Errorf(api.Invalid, "network %s is local to this node and cannot be updated: network policy "+
			"applies only to services on overlay networks", found.Name)
	}
	err = a.change(r.Context(), func(v *store.View) ([]api.Op, error) {
		old, err := store.Find[*api.Network](v, found.ID)
		if err != nil {
			return nil, err
		}
		// A request that changes nothing is not proposed, so checkedProposer would not deny it.
		if err := access.CallerOf(r.Context()).CheckOwner(v, old); err != nil {
			return nil, err
		}
		next, err := updatedNetwork(v, old, update)
		if err != nil || maps.Equal(old.Spec.Labels, next.Spec.Labels) {
			return nil, err
		}
		return []api.Op{api.Update(next)}, nil
	})
	if err != nil {
		return err
	}
	return wire.WriteJSON(w, http.StatusOK, struct{}{})
}

func updatedNetwork(v *store.View, old *api.Network, update api.NetworkUpdate) (*api.Network, error) {
	changed := slices.Concat(slices.Sorted(maps.Keys(update.AddLabels)), update.RemoveLabels)
	if len(changed) == 0 {
		return nil, api.Errorf(api.Invalid, "the request changes nothing: specify AddLabels or RemoveLabels")
	}
	for _, label := range changed {
		if !slices.Contains(labels.AllowNames, label) {
			return nil, api.Errorf(api.Invalid, "label %.80q of a network cannot be changed: only %s and %s can",
				label, labels.AllowFrom, labels.AllowMode)
		}
	}
	next := update.Apply(old)
	return next, validate.Change(networkRules(v), &next.Spec, &old.Spec)
}
