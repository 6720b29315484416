package netsync

import (
	"errors"

	"shoal/control/api"
	"shoal/node/plan"
)

// Floating is the node's part in the elections for floating addresses. addresses.Candidate implements it and documents
// the methods.
type Floating interface {
	Addresses() []*api.Address
	Apply(addresses []*api.Address, meshErr error) error
}

var errMeshFailing = errors.New("the node fails to configure its published ports")

// applyFloating runs last in a step. A node joins an election only when its firewall has the rules for the address, so
// it never holds an address at which it exposes the host's own services.
func (s *Syncer) applyFloating(out plan.Output) error {
	if s.cfg.Floating == nil {
		return nil
	}
	if _, guarded := s.applied.firewalls[""]; guarded {
		s.applied.floating, s.applied.floatingKnown = out.Floating, true
	}
	if !s.applied.floatingKnown { // the elections of an earlier daemon continue
		return nil
	}
	var meshErr error
	for _, namespace := range []string{"", meshBalancer(out).Namespace} {
		if s.failing[namespaceLabel(namespace)] >= reportAfter {
			meshErr = errMeshFailing
		}
	}
	return newNamespaceError(s.cfg.Floating.Apply(s.applied.floating, meshErr))
}
