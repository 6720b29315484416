package validate

import (
	"maps"
	"slices"

	"shoal/control/api"
	"shoal/control/api/labels"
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
	labels.DependsOn:     {since: 2},
	labels.Devices:       {since: 2},
	labels.Schedule:      {since: 2},
	labels.Socket:        {since: 2, workers: true},
	labels.Move:          {since: api.MoveVersion},
	labels.Return:        {since: 3, workers: true},
	labels.Handover:      {since: 3, workers: true},
	labels.FailoverDelay: {since: 4},
	labels.Volume:        {since: api.LocalVolumeVersion, workers: true},
	labels.Scale:         {since: 3, workers: true},
	labels.HTTPHost:      {since: api.HTTPVersion, workers: true},
	labels.AllowFrom:     {since: 4, workers: true},
	labels.AllowTo:       {since: 4, workers: true},
	labels.AllowMode:     {since: 4, workers: true},
}

// LabelVersionRules rejects the labels of a service or network that a member of the cluster is too old to support, and
// names those members. nodes is called only while the cluster's version is below what a label needs.
func LabelVersionRules(r *Violations, set map[string]string, c *api.Cluster, nodes func() []*api.Node) {
	if err := Spelling(set, c, nodes); err != nil {
		r.Add("spelling", set, err)
	}
	for _, label := range slices.Sorted(maps.Keys(set)) {
		need, agreed, whom := labelNeeds[labels.Base(label)], c.AgreedVersion().Managers, "manager"
		what := "label " + label
		// An older node would fail to parse the list, and would then allow nothing.
		if label == labels.AllowTo && labels.NonHostName(set[label]) != "" {
			need.since, what = 5, "the name "+labels.NonHostName(set[label])+" in "+what
		}
		if need.workers {
			agreed, whom = c.AgreedVersion().Nodes, "node"
		}
		if agreed >= need.since {
			continue
		}
		// The cluster's version follows a moment after the last node's.
		old := api.OlderNodes(nodes(), need.since, func(n *api.Node) bool { return need.workers || n.IsManager() })
		if old != "" {
			r.Add("version for "+label, set[label], api.Errorf(api.Unavailable, "%s requires every %s to "+
				"run Shoal protocol version %d or newer: %s", what, whom, need.since, old))
		}
	}
}

// spellingVersion is the protocol version since which all keywords are case-insensitive and switches accept booleans.
const spellingVersion = 5

// Spelling rejects a label value that an older node of the cluster would misread. For example, such a node would allow
// remote access with shoal.remote=false.
func Spelling(set map[string]string, c *api.Cluster, nodes func() []*api.Node) error {
	if c.AgreedVersion().Nodes >= spellingVersion {
		return nil
	}
	for _, label := range slices.Sorted(maps.Keys(set)) {
		if !labels.IsShoal(label) || !labels.IsNewSpelling(set, label) {
			continue
		}
		if old := api.OlderNodes(nodes(), spellingVersion, func(*api.Node) bool { return true }); old != "" {
			return api.Errorf(api.Unavailable, "label %s: the spelling %.80q requires every node to run Shoal "+
				"protocol version %d or newer, but %s: use %.80q", label, set[label], spellingVersion, old,
				labels.Value(set, label))
		}
	}
	return nil
}
