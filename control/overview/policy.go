package overview

import (
	"slices"

	"shoal/control/api"
	"shoal/control/api/labels"
)

// OfServicePolicy returns a notice if the service's watch mode suspends its own lists, or the default of one of its
// networks.
func OfServicePolicy(s *api.Service, networks []*api.Network) []Problem {
	set := s.Spec.Labels
	if !watches(set) || set[labels.AllowFrom] == "" && set[labels.AllowTo] == "" &&
		!slices.ContainsFunc(networks, func(n *api.Network) bool { return n.Spec.Labels[labels.AllowFrom] != "" }) {
		return nil
	}
	p := watchNotice(s.ID, s.Spec.Name, "remove the label "+labels.AllowMode+" from the service")
	p.ServiceID, p.Since = s.ID, s.UpdatedAt
	return []Problem{p}
}

// OfNetworkPolicy returns a notice if the network's watch mode suspends its default.
func OfNetworkPolicy(n *api.Network) []Problem {
	if !watches(n.Spec.Labels) || n.Spec.Labels[labels.AllowFrom] == "" {
		return nil
	}
	p := watchNotice(n.ID, "network "+n.Spec.Name,
		"run netctl network update --label-rm "+labels.AllowMode+" "+n.Spec.Name)
	p.Since = n.UpdatedAt
	return []Problem{p}
}

func watches(set map[string]string) bool {
	return slices.Contains(labels.PolicyLabels(set), labels.AllowMode)
}

func watchNotice(id, name, fix string) Problem {
	return Problem{ID: string(KindPolicy) + "/" + id, Severity: Notice, Kind: KindPolicy,
		Title:  "The policy of " + name + " is not enforced",
		Reason: "watch mode records the connections that the policy would deny, but accepts them",
		Advice: "Review them with netctl allow refused. To enforce the policy, " + fix}
}
