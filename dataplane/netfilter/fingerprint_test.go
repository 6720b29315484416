package netfilter

import "testing"

func TestCompareEncodesEachRuleOnce(t *testing.T) {
	allocations := func(count byte) float64 {
		var rules []Rule
		for protocol := range count {
			rules = append(rules, Rule{Exprs: Proto(protocol)})
		}
		var have, want Table
		have.Chains, want.Chains = []Chain{{Name: "c", Rules: rules[1:]}}, []Chain{{Name: "c", Rules: rules}}
		return testing.AllocsPerRun(1, func() {
			if d := Compare(have, want); len(d.Fixed) != 1 {
				t.Errorf("the differences are %q, want one new rule", d.Fixed)
			}
		})
	}
	if few, many := allocations(10), allocations(100); many > 15*few {
		t.Errorf("Compare() allocates %.0f times for 10 rules, and %.0f times for 100 rules", few, many)
	}
}
