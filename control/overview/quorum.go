package overview

import (
	"fmt"
	"slices"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/api/problem"
	"shoal/control/orchestrate"
)

// colocatedMembers reports running members of a quorum that share a node, if another node could take a member. The
// first service of a group reports for the whole group.
func (c *serviceCheck) colocatedMembers() {
	if value := labels.Value(c.s.Spec.Labels, labels.Quorum); value == "" || value == labels.Off {
		return
	}
	if group := orchestrate.QuorumGroup(c.view, c.s); len(group) > 0 && slices.Min(group) != c.name {
		return
	}
	c.ReadsNodes = true
	members := orchestrate.Members(c.view, c.s)
	isFree := func(n *api.Node) bool {
		return orchestrate.Available(n) &&
			!slices.ContainsFunc(members, func(m orchestrate.Member) bool { return m.NodeID == n.ID })
	}
	first := map[string]string{}
	for _, m := range members {
		if m.Task == nil {
			continue
		}
		other, shared := first[m.NodeID]
		if !shared {
			first[m.NodeID] = m.Name
			continue
		}
		if slices.ContainsFunc(c.view.Nodes(), isFree) {
			c.add("/colocated", Problem{Code: problem.QuorumOnOneNode, Since: m.Task.CreatedAt, NodeID: m.NodeID,
				Reason: fmt.Sprintf("%s and %s share the node", other, m.Name)}, nil)
		}
		return
	}
}
