package stackfile

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal/control/api"
)

// runningService is a service as the managers store it.
type runningService struct {
	swarm.Service
	// named is the specification as in a file: networks have names instead of IDs, and anonymous volumes have none.
	named swarm.ServiceSpec
	raw   json.RawMessage
}

// inspect reads a service. It adds the service's networks to the map, by ID, unless they are already there.
func inspect(ctx context.Context, c client.APIClient, id string, networks map[string]network.Network) (
	runningService, error) {
	found, err := c.ServiceInspect(ctx, id, client.ServiceInspectOptions{})
	if err != nil {
		return runningService{}, err
	}
	s := runningService{found.Service, api.WithoutAnonymousNames(found.Service.Spec), found.Raw}
	s.named.TaskTemplate.Networks = slices.Clone(s.Spec.TaskTemplate.Networks)
	for i, attachment := range s.Spec.TaskTemplate.Networks {
		if _, known := networks[attachment.Target]; !known {
			n, err := c.NetworkInspect(ctx, attachment.Target, client.NetworkInspectOptions{Scope: "swarm"})
			if err != nil {
				return s, fmt.Errorf("service %s: %w", s.Spec.Name, err)
			}
			networks[attachment.Target] = n.Network.Network
		}
		s.named.TaskTemplate.Networks[i].Target = networks[attachment.Target].Name
	}
	return s, nil
}
