package store

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

func aNode(id string, role swarm.NodeRole, version int) *api.Node {
	n := &api.Node{}
	n.ID, n.Spec.Role = id, role
	n.Description = api.WithVersion(n.Description, version)
	return n
}

// TestNobodyIsBelowTheClusterVersion: once the log may contain what version 1 does not understand, a manager of
// version 1 cannot get into the cluster in any way.
func TestNobodyIsBelowTheClusterVersion(t *testing.T) {
	const behind = " runs Shoal protocol version 1, but this cluster requires every manager to run version 2 or " +
		"newer: upgrade shoald on that node first"
	f := newFixture(t)
	cluster := &api.Cluster{}
	cluster.ID = "c"
	raise := func(managers, nodes int) api.Op {
		next := cluster.Copy()
		next.ClusterVersion = api.ClusterVersion{Managers: managers, Nodes: nodes}
		return api.ForceUpdate(next)
	}
	f.do(api.Create(cluster), api.Create(aNode("m1", "manager", 2)), api.Create(aNode("m2", "manager", 1)),
		api.Create(aNode("w1", "worker", 1)))
	f.refuses(api.Invalid, "node m2"+behind, raise(2, 1))
	f.do(api.NodeStatus(api.PartReport, aNode("m2", "", 2)), raise(2, 1))
	f.refuses(api.Invalid, "node m3"+behind, api.Create(aNode("m3", "manager", 1)))
	f.do(api.Create(aNode("w2", "worker", 1)))
	f.refuses(api.Invalid, "node w1"+behind, api.ForceUpdate(aNode("w1", "manager", 1)))
	f.do(api.NodeStatus(api.PartReport, aNode("w1", "", 2)), api.ForceUpdate(aNode("w1", "manager", 2)))
}
