package overview

import (
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/api/problem"
	"shoal/control/orchestrate"
	"shoal/control/orchestrate/localvolumes"
)

// OfLeader reports managers that are too few for a failure. n is the leader, so that the notice appears once. The
// result depends on the nodes, the bindings, the standby copies and the job for off-site backups.
func OfLeader(v View, n *api.Node) []Problem {
	if v.Cluster() == nil {
		return nil
	}
	managers := 0
	for _, other := range v.Nodes() {
		if other.Spec.Role == swarm.NodeRoleManager {
			managers++
		}
	}
	p, key, args := Problem{}, "/two", problem.Args{"node": n.Description.Hostname}
	switch {
	case managers == 2 && !labels.AllowsStandbyManager(v.Cluster().Spec.Labels):
		p = Problem{Code: problem.TwoManagers, Reason: "both of its two managers are required for a quorum"}
	case managers == 1:
		p, key = ofOnlyManager(v, n, args), "/only"
	}
	if p.Code == "" {
		return nil
	}
	p = p.described(args)
	p.ID, p.NodeID = string(p.Kind)+"/"+n.ID+key, n.ID
	return []Problem{p}
}

// ofOnlyManager reports standby copies of the only manager's volumes, because the cluster's state would be lost with
// the volumes. A volume without a copy on another node has its own notice.
func ofOnlyManager(v View, n *api.Node, args problem.Args) Problem {
	if c := v.Cluster(); c.AgreedVersion().Nodes < labels.StandbyManagerVersion ||
		labels.Value(c.Spec.Labels, labels.StandbyManager) == labels.Off {
		return Problem{}
	}
	for _, b := range v.BindingsByNode(n.ID) {
		s := localvolumes.CurrentStandby(v, b.Volume, n.ID)
		if s == nil || s.To == n.ID || orchestrate.Down(v.Node(s.To)) {
			continue
		}
		if localvolumes.HasBackupJob(v) {
			break
		}
		p := Problem{Code: problem.ManagerWithDataBehindNAT, Since: s.CreatedAt,
			Reason: "the only manager also stores volume " + b.Volume}
		for _, other := range append([]*api.Node{v.Node(s.To)}, v.Nodes()...) {
			if other.ID != n.ID && !other.Tunneled && !orchestrate.Down(other) {
				p.Code, args["target"] = problem.ManagerWithData, other.Description.Hostname
				break
			}
		}
		return p
	}
	return Problem{}
}
