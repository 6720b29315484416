package validate

import (
	"fmt"
	"maps"
	"slices"

	"shoal/control/api"
	"shoal/control/api/labels"
)

// LabelVersions applies LabelVersionRules to the labels of a node, a secret, a config or the swarm.
func LabelVersions(set map[string]string, c *api.Cluster, nodes func() []*api.Node) error {
	return Change(func(r *Violations, set map[string]string) { LabelVersionRules(r, set, c, nodes) }, set)
}

// LabelVersionRules rejects the labels that a member of the cluster is too old to support, and names those members.
// nodes is called only while the cluster's version is below what a label requires.
func LabelVersionRules(r *Violations, set map[string]string, c *api.Cluster, nodes func() []*api.Node) {
	if err := checkSpelling(set, c, nodes); err != nil {
		r.Add("spelling", set, err)
	}
	for _, label := range slices.Sorted(maps.Keys(set)) {
		required := api.Requirement(labels.Requires(label, set[label]))
		if err := required.Check(c, nodes); err != nil {
			r.Add("version for "+label, set[label], err)
		}
	}
}

// spellingVersion is the protocol version since which all keywords are case-insensitive and switches accept booleans.
const spellingVersion = 5

// checkSpelling rejects a label value that an older node of the cluster would misread. For example, such a node would
// allow remote access with shoal.remote=false.
func checkSpelling(set map[string]string, c *api.Cluster, nodes func() []*api.Node) error {
	for _, label := range slices.Sorted(maps.Keys(set)) {
		if !labels.IsShoal(label) || !labels.IsNewSpelling(set, label) {
			continue
		}
		spelling := fmt.Sprintf("the spelling %.80q", set[label])
		required := api.Requirement{Feature: spelling, Since: spellingVersion, Early: true}
		if err := required.Check(c, nodes); err != nil {
			return api.Errorf(api.Unavailable, "label %s: %w: use %.80q", label, err, labels.Value(set, label))
		}
	}
	return nil
}
