package plan

import (
	"maps"
	"net/netip"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/dns/zone"
)

// LinksNetwork returns the id under which the names are that only one task knows: those of its links.
func LinksNetwork(taskID string) string { return "links-" + taskID }

// linkNames returns a network of names for each local container that has links.
func (c *compiler) linkNames() (out []zone.Network) {
	for _, l := range c.in.Local {
		if l.Task.OnNode == nil || len(l.Task.OnNode.Links) == 0 {
			continue
		}
		n := zone.Network{ID: LinksNetwork(l.Task.ID)}
		for _, alias := range slices.Sorted(maps.Keys(l.Task.OnNode.Links)) {
			if addrs := c.linkedAddrs(l.Task, l.Task.OnNode.Links[alias]); len(addrs) > 0 {
				n.Services = append(n.Services,
					&zone.Service{Name: alias, Tasks: []zone.Task{{Name: alias, FullName: alias, Addrs: addrs}}})
			}
		}
		out = append(out, n)
	}
	return out
}

// linkedAddrs returns the addresses of a container on the first network that it shares with a task. A container of
// another node is found on the task's overlay networks.
func (c *compiler) linkedAddrs(t *api.Task, name string) []netip.Addr {
	shared := func(a swarm.NetworkAttachment) bool {
		return slices.ContainsFunc(t.NetworksAttachments,
			func(own swarm.NetworkAttachment) bool { return own.Network.ID == a.Network.ID })
	}
	for _, other := range slices.Backward(c.in.Local) {
		if i := slices.IndexFunc(other.Task.NetworksAttachments, shared); i >= 0 && other.Task.Name == name {
			return c.addrsIn(other.Task, other.Task.NetworksAttachments[i])
		}
	}
	for _, a := range t.NetworksAttachments {
		for _, r := range c.endpoints[serviceOnNetwork{"", a.Network.ID}] {
			if r.Value.TaskName == name {
				return r.attachment.Addrs
			}
		}
	}
	return nil
}
