package plan

import (
	"slices"
	"strings"

	"shoal/control/api"
	"shoal/dns/zone"
)

// serviceNames returns the names of a service and its tasks on a network.
func (c *compiler) serviceNames(s *api.Service, aliases []string, networkID string) *zone.Service {
	out := &zone.Service{Name: s.Spec.Name, Aliases: slices.Clone(aliases)}
	for _, v := range s.Endpoint.VirtualIPs {
		if v.NetworkID == networkID && v.Addr.IsValid() {
			out.VirtualIPs = append(out.VirtualIPs, v.Addr.Addr())
		}
	}
	for _, p := range s.Endpoint.Ports {
		out.Ports = addPort(out.Ports,
			zone.Port{Name: p.Name, Protocol: string(p.Protocol), Port: uint16(p.TargetPort)})
	}
	// Members of a cluster may have to find each other before any of them is healthy, or listens.
	at := serviceOnNetwork{s.ID, networkID}
	tasks := append(slices.Clip(c.endpoints[at]), c.starting[at]...)
	out.Tasks = slices.Grow(out.Tasks, len(tasks))
	for _, r := range tasks {
		out.Tasks = append(out.Tasks, zone.Task{
			Name: r.Value.TaskName, FullName: r.Value.TaskName + "." + r.Key,
			ContainerID: r.Value.ContainerID, Hostname: r.Value.Hostname, Addrs: r.attachment.Addrs,
			Draining: r.draining, Starting: !r.Value.State.IsBackend() && !r.nodeDown,
		})
		for _, p := range r.Value.Ports { // including those that the image exposes
			out.Ports = addPort(out.Ports, zone.Port{Name: p.Name, Protocol: p.Protocol, Port: p.Port})
		}
	}
	return out
}

// containers returns the names of standalone containers. Each has its name and its aliases. Several containers
// may share an alias, and then the answer lists them all. A service keeps its name: a container with the same name is
// found by its short id.
func (c *compiler) containers(networkID string, services []*zone.Service) (out []*zone.Service) {
	taken := map[string]bool{}
	for _, s := range services {
		taken[strings.ToLower(s.Name)] = true
	}
	for _, r := range c.endpoints[serviceOnNetwork{standaloneID, networkID}] {
		name := r.Value.TaskName
		if taken[strings.ToLower(name)] {
			name = r.Value.ContainerID[:min(shortID, len(r.Value.ContainerID))]
		}
		s := &zone.Service{Name: r.Key, Aliases: []string{name}}
		for _, alias := range r.attachment.Aliases {
			if !taken[strings.ToLower(alias)] && alias != name {
				s.Aliases = append(s.Aliases, alias)
			}
		}
		s.Tasks = []zone.Task{{
			Name: name, FullName: name, ContainerID: r.Value.ContainerID, Hostname: r.Value.Hostname,
			Addrs:    r.attachment.Addrs,
			Draining: r.draining,
		}}
		out = append(out, s)
	}
	return out
}

// shortID is the number of leading digits of a container's id that serve as a name.
const shortID = 12

// addPort adds a port unless the list has it already, under whatever name.
func addPort(ports []zone.Port, p zone.Port) []zone.Port {
	same := func(q zone.Port) bool { return q.Protocol == p.Protocol && q.Port == p.Port }
	if p.Port == 0 || slices.ContainsFunc(ports, same) {
		return ports
	}
	return append(ports, p)
}
