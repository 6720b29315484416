package validate

import (
	"strings"
	"testing"

	"shoal/control/api"
	"shoal/control/api/labels"
)

func TestInvalidServiceLabel(t *testing.T) {
	err := Change(func(r *Violations, set map[string]string) { ServiceLabelRules(r, set) },
		map[string]string{labels.Algorithm: "best"})
	if api.KindOf(err) != api.Invalid || !strings.Contains(err.Error(), labels.Algorithm) {
		t.Errorf("got %v, want an Invalid error that names the label", err)
	}
}

func TestNodeLabels(t *testing.T) {
	check := func(set, stored map[string]string) error {
		return Change(NodeLabelRules, set, stored)
	}
	if err := check(map[string]string{labels.Weight: "many"}, nil); err == nil || api.KindOf(err) != api.Invalid {
		t.Errorf("a node's weight: %v", err)
	}
	misspelt := map[string]string{"shoal.lb.wieght": "7"}
	if err := check(misspelt, nil); err == nil ||
		!strings.Contains(err.Error(), "the node labels are "+labels.Weight) {
		t.Errorf("a misspelt label: %v", err)
	}
	if err := check(misspelt, misspelt); err != nil {
		t.Errorf("a label that was there before: %v", err)
	}
	if err := check(map[string]string{labels.Remote: "never"}, nil); err == nil || api.KindOf(err) != api.Invalid {
		t.Errorf("a node's %s: %v", labels.Remote, err)
	}
	good := map[string]string{labels.Weight: "7", "tier": "front", labels.Remote: "off"}
	if err := check(good, nil); err != nil {
		t.Error(err)
	}
}
