package containers

import (
	"maps"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"

	"shoal/control/api"
	"shoal/node/plan"
	"shoal/node/runtime"
)

// Programs such as Watchtower and Portainer replace a container by a new one that they create with what inspect has
// shown of the old one. So whatever inspect shows, create accepts, and it means the same container again.

// swarmLabels is the beginning of the labels by which Docker's tools recognise the container of a service's task.
const swarmLabels = "com.docker.swarm."

// ingressNetwork is the name that the routing mesh's network has in Docker.
const ingressNetwork = "ingress"

// copyOfTask turns a request that has what inspect shows of the container of a service's task into one for a container
// outside services. Other requests stay as they are. It refuses the task's own name: the service has already replaced
// the task, and another container with its work would never be updated.
func copyOfTask(name string, req *container.CreateRequest) error {
	if req.Config == nil || req.Labels[runtime.LabelTask] == "" {
		return nil
	}
	service := req.Labels[runtime.LabelServiceName]
	if strings.HasSuffix(name, "."+req.Labels[runtime.LabelTask]) {
		return api.Errorf(api.Conflict, "the name %s belongs to a task of service %s, which replaces its own tasks: "+
			"use docker service update --force --image %s %s to update the image",
			strings.TrimPrefix(name, "/"), service, req.Image, service)
	}
	config := *req.Config
	config.Labels = maps.Clone(config.Labels)
	maps.DeleteFunc(config.Labels, func(label, _ string) bool { return strings.HasPrefix(label, swarmLabels) })
	req.Config = &config
	if req.NetworkingConfig != nil {
		networks := maps.Clone(req.NetworkingConfig.EndpointsConfig)
		delete(networks, ingressNetwork) // which has the way to published ports, and those are the service's
		req.NetworkingConfig = &network.NetworkingConfig{EndpointsConfig: networks}
	}
	return nil
}

// followsFromAddress reports whether the hardware address of an endpoint is the one that it has because of its IP
// address, as inspect shows it. The new container's will follow from its new address.
func followsFromAddress(e *network.EndpointSettings) bool {
	return e.IPAddress.IsValid() && e.MacAddress.String() == plan.MAC(e.IPAddress) ||
		e.GlobalIPv6Address.IsValid() && e.MacAddress.String() == plan.MAC(e.GlobalIPv6Address)
}

// ownLabels returns the labels that the container has and its image does not.
func ownLabels(labels, image map[string]string) map[string]string {
	own := maps.Clone(labels)
	maps.DeleteFunc(own, func(label, value string) bool {
		inherited, known := image[label]
		return known && inherited == value
	})
	return own
}
