package api

import (
	"maps"
	"slices"
)

// labelNeed is the protocol version that heeds a label of a service. An older one would ignore it.
type labelNeed struct {
	since int
	// workers: every node must have that version, and not only the managers.
	workers bool
}

// labelNeeds has the labels that were added after version 1, but for those that need another label and those that
// switch off what older versions do not have.
var labelNeeds = map[string]labelNeed{
	LabelDependsOn:     {since: 2},
	LabelDevices:       {since: 2},
	LabelSchedule:      {since: 2},
	LabelSocket:        {since: 2, workers: true},
	LabelMove:          {since: MoveVersion},
	LabelReturn:        {since: 3, workers: true},
	LabelHandover:      {since: 3, workers: true},
	LabelFailoverDelay: {since: 4},
	LabelScale:         {since: 3, workers: true},
}

// LabelVersionRules refuses the labels of a service that a member of the cluster is too old to heed, and names those
// members. nodes is called only while the cluster's version is below what a label needs.
func LabelVersionRules(r *Refusals, labels map[string]string, c *Cluster, nodes func() []*Node) {
	for _, label := range slices.Sorted(maps.Keys(labelNeeds)) {
		need, agreed, whom := labelNeeds[label], c.AgreedVersion().Managers, "manager"
		if need.workers {
			agreed, whom = c.AgreedVersion().Nodes, "node"
		}
		if _, has := labels[label]; !has || agreed >= need.since {
			continue
		}
		// The cluster's version follows a moment after the last node's.
		old := olderNodes(nodes(), need.since, func(n *Node) bool { return need.workers || n.isManager() })
		if old != "" {
			r.Add("version for "+label, labels[label], Errorf(Unavailable, "label %s needs every %s to run version %d "+
				"of Shoal's protocol or newer; %s", label, whom, need.since, old))
		}
	}
}
