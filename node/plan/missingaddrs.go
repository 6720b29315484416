package plan

import (
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/api/problem"
)

// unaddressedMax bounds the conditions that unaddressed returns. They are part of the node's report to the managers.
const unaddressedMax = 32

// unaddressed returns a condition for the first port of each service that is published only at addresses which this
// node lacks. The managers report a service if every node says that.
func (c *compiler) unaddressed() (conditions []api.Condition) {
	if len(c.in.Self.Addrs) == 0 {
		return nil // the host's links are not read yet
	}
	seen := map[string]bool{}
	check := func(service string, settings labels.Settings, p swarm.PortConfig) {
		if addrs, everywhere := c.publishedAt(settings, p); !everywhere && len(addrs) == 0 && !seen[service] {
			seen[service] = true
			conditions = append(conditions, problem.Unpublished(problem.PortWithoutAddress,
				problem.PortObject(p.PublishedPort, string(p.Protocol), service), problem.NoAddressText))
		}
	}
	for _, p := range c.meshPorts {
		check(p.service.Spec.Name, c.settings(p.service), p.port)
	}
	for _, l := range c.in.Local {
		if i := slices.IndexFunc(l.Task.Ports, api.InHostMode); i >= 0 {
			settings, _ := labels.Parse(l.Task.ServiceLabels) // the managers reject invalid labels
			check(l.Task.ServiceName, settings, l.Task.Ports[i])
		}
	}
	return conditions[:min(len(conditions), unaddressedMax)]
}
