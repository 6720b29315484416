package validate

import (
	"maps"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
)

// ServiceLabelRules refuses invalid labels of a service, and returns what labels.Parse does.
func ServiceLabelRules(r *Violations, set map[string]string) labels.Settings {
	settings, problems := labels.Read(set)
	for _, p := range problems {
		r.Add("label "+p.Label, p.Value, api.Errorf(api.Invalid, "%w", p.Err))
	}
	return settings
}

// ForeignLabels refuses labels of Shoal on an object of a kind that has none, such as a volume: they would have
// no effect there.
func ForeignLabels(kind string, labels map[string]string) error {
	return Change(ForeignLabelRules(kind), labels)
}

// ForeignLabelRules returns the rules of ForeignLabels.
func ForeignLabelRules(kind string) func(*Violations, map[string]string) {
	return func(r *Violations, set map[string]string) {
		for _, label := range slices.Sorted(maps.Keys(set)) {
			if labels.IsShoal(label) {
				r.Add(kind+" label "+label, set[label], api.Errorf(api.Invalid,
					"label %s has no effect on a %s: remove it, or set it on a service", label, kind))
			} else if err := labels.CheckAllowSpelling(label); err != nil {
				r.Add(kind+" label "+label, set[label], api.Errorf(api.Invalid, "label %s: %w", label, err))
			}
		}
	}
}

// NodeLabelRules refuses invalid values of the labels of a node, and every other label that begins like those of Shoal,
// since a misspelt one would do nothing.
func NodeLabelRules(r *Violations, set map[string]string) {
	for _, label := range slices.Sorted(maps.Keys(set)) {
		if !labels.IsShoal(label) {
			continue
		}
		if err := labels.Check(labels.Node, label, set[label]); err != nil {
			r.Add("label "+label, set[label], api.Errorf(api.Invalid, "label %s: %w", label, err))
		}
	}
}

// MoveRules refuses start-first for a service whose tasks never get a successor while they run.
func MoveRules(r *Violations, spec *swarm.ServiceSpec) {
	m, restart := spec.Mode, spec.TaskTemplate.RestartPolicy
	stopsAtOnce := m.Global != nil || m.GlobalJob != nil || m.ReplicatedJob != nil ||
		restart != nil && restart.Condition == swarm.RestartPolicyConditionNone
	order := labels.Value(spec.Labels, labels.Move)
	if stopsAtOnce && order == string(swarm.UpdateOrderStartFirst) {
		r.Add("label "+labels.Move+" without effect", order, api.Errorf(api.Invalid, "label %s: start-first is not "+
			"supported for global services, jobs, or services with the restart condition none: remove the label",
			labels.Move))
	}
}

// FailoverRules rejects the label on a service whose tasks never move to another node.
func FailoverRules(r *Violations, spec *swarm.ServiceSpec) {
	value, set := spec.Labels[labels.FailoverDelay]
	if set && (spec.Mode.Global != nil || spec.Mode.GlobalJob != nil) {
		r.Add("label "+labels.FailoverDelay+" without effect", value, api.Errorf(api.Invalid,
			"label %s: the tasks of a global service or job never move to another node: remove the label",
			labels.FailoverDelay))
	}
}
