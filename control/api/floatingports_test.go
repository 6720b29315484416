package api

import (
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api/labels"
)

// A port that stayed in the endpoint without its label would be published at all addresses.
func TestEverySpecChangeReleasesFloatingPorts(t *testing.T) {
	for name, change := range map[string]func(*Service){
		"update":   func(s *Service) { s.SetSpec(swarm.ServiceSpec{}) },
		"rollback": func(s *Service) { s.RollBack(time.Time{}, "") },
	} {
		s := &Service{}
		s.Endpoint.Ports = []swarm.PortConfig{WithPortDefaults(swarm.PortConfig{TargetPort: 53, PublishedPort: 53})}
		s.PreviousSpec, s.Spec.EndpointSpec = &swarm.ServiceSpec{}, &swarm.EndpointSpec{Ports: s.Endpoint.Ports}
		s.Spec.Labels = map[string]string{labels.Publish: "@dns"}
		change(s)
		if len(s.Endpoint.Ports) > 0 {
			t.Errorf("%s: the endpoint still has %v", name, s.Endpoint.Ports)
		}
	}
}
