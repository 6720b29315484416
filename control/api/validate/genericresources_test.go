package validate

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

func TestGenericReservationRules(t *testing.T) {
	check := func(wanted []swarm.GenericResource) error { return Change(GenericReservationRules, wanted) }
	for _, right := range [][]swarm.GenericResource{
		{number("GPU", 2), number("SSD", 1)}, {named("GPU", "a"), named("GPU", "b"), number("SSD", 1)},
	} {
		if err := check(right); err != nil {
			t.Errorf("%+v: %v", right, err)
		}
	}
	for want, wrong := range map[string][]swarm.GenericResource{
		"has no kind":                          {{}},
		"specify a number or a name":           {named("GPU", "")},
		"at least 1":                           {number("GPU", 0)},
		"generic resource GPU is reserved twi": {number("GPU", 1), number("GPU", 1)},
		"generic resource SSD is reserved twi": {named("SSD", "a"), named("SSD", "a")},
		"generic resource HDD is reserved twi": {named("HDD", "a"), number("HDD", 1)},
	} {
		if err := check(wrong); api.KindOf(err) != api.Invalid || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: %v, want %s", wrong, err, want)
		}
	}
}

func named(kind, name string) swarm.GenericResource {
	return swarm.GenericResource{NamedResourceSpec: &swarm.NamedGenericResource{Kind: kind, Value: name}}
}

func number(kind string, n int64) swarm.GenericResource {
	return swarm.GenericResource{DiscreteResourceSpec: &swarm.DiscreteGenericResource{Kind: kind, Value: n}}
}
