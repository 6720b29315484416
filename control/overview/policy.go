package overview

import (
	"slices"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/api/problem"
)

// OfServicePolicy returns a notice if the service's watch mode suspends its own lists, or the default of one of its
// networks.
func OfServicePolicy(s *api.Service, networks []*api.Network) []Problem {
	set := s.Spec.Labels
	if !watches(set) || set[labels.AllowFrom] == "" && set[labels.AllowTo] == "" &&
		!slices.ContainsFunc(networks, func(n *api.Network) bool { return n.Spec.Labels[labels.AllowFrom] != "" }) {
		return nil
	}
	p := Problem{Code: problem.ServicePolicyWatching, ServiceID: s.ID, Since: s.UpdatedAt}
	return watchNotice(s.ID, p, problem.Args{"service": s.Spec.Name})
}

// OfNetworkPolicy returns a notice if the network's watch mode suspends its default.
func OfNetworkPolicy(n *api.Network) []Problem {
	if !watches(n.Spec.Labels) || n.Spec.Labels[labels.AllowFrom] == "" {
		return nil
	}
	p := Problem{Code: problem.NetworkPolicyWatching, Since: n.UpdatedAt}
	return watchNotice(n.ID, p, problem.Args{"network": n.Spec.Name})
}

func watches(set map[string]string) bool {
	return slices.Contains(labels.PolicyLabels(set), labels.AllowMode)
}

func watchNotice(id string, p Problem, args problem.Args) []Problem {
	p.ID = string(problem.KindPolicy) + "/" + id
	p.Reason = "watch mode records the connections that the policy would deny, but accepts them"
	return []Problem{p.described(args)}
}
