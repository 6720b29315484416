package scheduler

import (
	"slices"

	"shoal/control/api"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
)

// openPorts returns the task's ports. Each port in host mode that the spec leaves open gets a number that is free on
// the node, or stays open if the whole range is taken. everywhere reports whether a port is taken on all nodes; it may
// be nil.
func (n *node) openPorts(
	ports []swarm.PortConfig, everywhere func(api.PortKey) bool,
) []swarm.PortConfig {
	out := ports
	taken := map[api.PortKey]bool{}
	for _, p := range hostPorts(ports) {
		taken[p] = true
	}
	for i, p := range ports {
		if !api.InHostMode(p) || p.PublishedPort != 0 {
			continue
		}
		if &out[0] == &ports[0] {
			out = slices.Clone(ports)
		}
		free := n.openPort(api.PortKeyOf(p).Protocol, func(p api.PortKey) bool {
			return taken[p] || n.ports[p] > 0 || everywhere != nil && everywhere(p)
		})
		taken[free] = true
		out[i].PublishedPort = free.Port
	}
	return out
}

// openPort returns the next free port after the one that was chosen last, so that a port is not used again soon after
// a task has given it up.
func (n *node) openPort(protocol network.IPProtocol, taken func(api.PortKey) bool) api.PortKey {
	for port := range api.HostPorts.After(n.lastPort) {
		if p := (api.PortKey{Protocol: protocol, Port: port}); !taken(p) {
			n.lastPort = port
			return p
		}
	}
	return api.PortKey{Protocol: protocol}
}
