package engineapi

import (
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

// textNoNetwork says which networks a container outside services can use.
const textNoNetwork = "a container outside services runs on an attachable overlay network: name one with --network " +
	"(docker network create -d overlay --attachable makes one), or say host for the node's own network, or none"

// networksOf returns the networks of the request with the container's aliases on them. The network that the network
// mode names comes first. Some clients leave the mode out and name their networks only as endpoints.
func networksOf(req container.CreateRequest) ([]swarm.NetworkAttachmentConfig, error) {
	mode, ends := string(req.HostConfig.NetworkMode), map[string]*network.EndpointSettings{}
	if req.NetworkingConfig != nil {
		maps.Copy(ends, req.NetworkingConfig.EndpointsConfig)
	}
	names := slices.Sorted(maps.Keys(ends))
	for _, name := range names { // the mode has the network's id if that is what the client once gave
		if e := ends[name]; len(mode) >= shortID && e != nil && strings.HasPrefix(e.NetworkID, mode) {
			mode = name
		}
	}
	if (mode == "" || mode == network.NetworkDefault) && len(names) > 0 {
		mode = names[0]
	}
	switch {
	case mode == "" || mode == network.NetworkDefault || mode == network.NetworkBridge:
		return nil, api.Errorf(api.Invalid, "%s", textNoNetwork)
	case strings.HasPrefix(mode, "container:"):
		return nil, api.Errorf(api.Invalid, "a container cannot share the network of another one: %s", textNoNetwork)
	}
	names = append([]string{mode}, slices.DeleteFunc(names, func(n string) bool { return n == mode })...)
	var out []swarm.NetworkAttachmentConfig
	for _, name := range names {
		at, err := attachmentOf(name, ends[name])
		if err != nil {
			return nil, err
		}
		out = append(out, at)
	}
	_, err := api.InterfaceNames(out)
	return out, err
}

func attachmentOf(name string, e *network.EndpointSettings) (at swarm.NetworkAttachmentConfig, err error) {
	at.Target = name
	if e == nil {
		return at, nil
	}
	switch ip := e.IPAMConfig; {
	case ip != nil && (ip.IPv4Address.IsValid() || ip.IPv6Address.IsValid() || len(ip.LinkLocalIPs) > 0):
		return at, api.Errorf(api.Invalid,
			"addresses on network %s are given by the managers: --ip, --ip6 and --link-local-ip are not supported, "+
				"use --network-alias",
			name)
	case len(e.MacAddress) > 0 && !followsFromAddress(e):
		return at, api.Errorf(api.Invalid,
			"hardware addresses on network %s follow from the addresses: leave --mac-address out", name)
	case e.GwPriority != 0:
		return at, api.Errorf(api.Invalid,
			"the way out of a container is its node's, whatever its networks: leave gw-priority on network %s out",
			name)
	case len(e.Links) > 0 || api.HasOtherOptions(e.DriverOpts):
		return at, api.Errorf(api.Invalid, "links and driver options on network %s are not supported: leave --link "+
			"and driver-opt out, containers on one network reach each other by name; %s alone names the interface",
			name, api.InterfaceNameOption)
	}
	at.Aliases, at.DriverOpts = e.Aliases, e.DriverOpts
	return at, nil
}

// unsupportedForService lists what only services can have, and what networks and volumes do instead.
func unsupportedForService(c *container.Config, h *container.HostConfig) []unsupported {
	return []unsupported{
		{len(h.PortBindings) > 0 || h.PublishAllPorts,
			"ports of a container outside services cannot be published: publish those of a service (docker service " +
				"create -p)"},
		{!h.RestartPolicy.IsNone() || h.RestartPolicy.MaximumRetryCount != 0,
			"a container outside services is never restarted: restart policy \"" + string(h.RestartPolicy.Name) +
				"\" needs a service (docker service create)"},
		{examined(c.Healthcheck), "a container outside services is not examined: health checks need a service"},
		{len(h.Links) > 0, "--link is not supported: containers on one network reach each other by name"},
		{c.NetworkDisabled, textNoNetwork},
	}
}

// examined reports whether a client wants a health check, or the image's one with other times.
func examined(h *container.HealthConfig) bool {
	return h != nil && !slices.Equal(h.Test, []string{"NONE"}) &&
		(len(h.Test) > 0 || h.Retries != 0 || h.Interval|h.Timeout|h.StartPeriod|h.StartInterval != 0)
}
