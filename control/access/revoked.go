package access

import (
	"maps"
	"slices"
	"strings"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/store"
)

// DropRevokedGrants lets a deployer stop using a host name, a network or another stack's objects that are not granted.
// It removes them from the previous spec of a changed service, so that no rollback returns to them. It leaves a
// previous spec with a setting that no grant covers, and CheckOps then rejects the change.
func (c Caller) DropRevokedGrants(v *store.View, s *api.Service) {
	if c.Role != api.RoleDeployer || s.PreviousSpec == nil {
		return
	}
	c.dropRevokedHosts(s)
	granted := c
	granted.allGrants = true
	if c.checkSpec(v, s.PreviousSpec) != nil && granted.checkSpec(v, s.PreviousSpec) == nil {
		s.ForgetPreviousSpec() // that version was never meant to run without its network, secret or volume
	}
}

// dropRevokedHosts gives the previous spec the proxy labels of the new spec, unless its own host names are granted.
func (c Caller) dropRevokedHosts(s *api.Service) {
	revoked := func(name string) bool { return !c.hasHost(name) }
	if !slices.ContainsFunc(labels.HTTPOf(s.PreviousSpec.Labels).Names(), revoked) {
		return
	}
	isProxyLabel := func(label, _ string) bool { return strings.HasPrefix(label, labels.HTTPNode+".") }
	merged := maps.Clone(s.PreviousSpec.Labels)
	maps.DeleteFunc(merged, isProxyLabel)
	for label, value := range s.Spec.Labels {
		if isProxyLabel(label, value) {
			merged[label] = value
		}
	}
	s.PreviousSpec.Labels = merged
}

// usesNetwork reports whether one of the caller's services is attached to the network.
func (c Caller) usesNetwork(v *store.View, network api.Object) bool {
	return slices.ContainsFunc(v.ServicesUsing(api.KeyOf(network)), func(s *api.Service) bool { return c.owns(v, s) })
}
