package api

import (
	"fmt"
	"slices"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api/labels"
)

// InHostMode reports whether a port is published on its tasks' nodes, and not by the routing mesh.
func InHostMode(p swarm.PortConfig) bool { return p.PublishMode == swarm.PortConfigPublishModeHost }

// CheckDirectReturn returns why the node of a task cannot answer the clients of one of a service's ports itself, nil if
// it can. It always does in host mode.
func CheckDirectReturn(p swarm.PortConfig, all []swarm.PortConfig) error {
	if InHostMode(p) {
		return nil
	}
	if p.Protocol == network.SCTP {
		return fmt.Errorf("direct return is not supported for SCTP (port %d)", p.TargetPort)
	}
	leading := 0
	for _, o := range all {
		if !InHostMode(o) && o.Protocol == p.Protocol && o.TargetPort == p.TargetPort {
			leading++
		}
	}
	if leading > 1 {
		return fmt.Errorf("%d published ports map to target port %d/%s, but direct return supports only one",
			leading, p.TargetPort, p.Protocol)
	}
	return nil
}

// ClaimsPorts reports whether every node must know the service for its ports: they are in the routing mesh, the
// HTTP proxy serves them, or they change hands.
func ClaimsPorts(s *Service) bool {
	return NeedsIngress(&s.Spec) || s.Spec.Labels[labels.Handover] != ""
}

// releaseFloatingPorts removes the ports that PreviousSpec restricted to floating addresses from the endpoint, if Spec
// no longer publishes them. The allocator would remove them a moment later. Until then the new labels would apply to
// them, and they could conflict with a service that shares the port.
func (s *Service) releaseFloatingPorts() {
	publishes := func(spec *swarm.ServiceSpec, p swarm.PortConfig) bool {
		return spec.EndpointSpec != nil && slices.ContainsFunc(spec.EndpointSpec.Ports,
			func(q swarm.PortConfig) bool { return PortKeyOf(p) == PortKeyOf(q) })
	}
	before, _ := labels.Parse(s.PreviousSpec.Labels) // an invalid label restricts no port
	s.Endpoint.Ports = slices.DeleteFunc(slices.Clone(s.Endpoint.Ports), func(p swarm.PortConfig) bool {
		return len(before.OnlyFloating(p.PublishedPort, string(p.Protocol))) > 0 && IsIngressPort(p) &&
			p.PublishedPort != 0 && publishes(s.PreviousSpec, p) && !publishes(&s.Spec, p)
	})
}
