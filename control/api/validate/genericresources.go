package validate

import (
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

// GenericReservationRules refuses reservations that no node could give. Services ask for a number of each kind, and get
// names where a node has names, or for certain names.
func GenericReservationRules(r *Violations, wanted []swarm.GenericResource) {
	names := map[string][]string{} // by kind; "" stands for a number
	for _, g := range wanted {
		kind, name := api.GenericKind(g), ""
		if g.NamedResourceSpec != nil {
			name = g.NamedResourceSpec.Value
		}
		r.Add("GenericResources", g, checkGeneric(g))
		if before := names[kind]; slices.Contains(before, name) || len(before) > 0 && (name == "" || before[0] == "") {
			r.Add("GenericResources twice", g, api.Errorf(api.Invalid, "generic resource %s is reserved twice", kind))
		}
		names[kind] = append(names[kind], name)
	}
}

func checkGeneric(g swarm.GenericResource) error {
	switch kind := api.GenericKind(g); {
	case kind == "":
		return api.Errorf(api.Invalid, "a generic resource reservation has no kind: use the form KIND=NUMBER")
	case g.NamedResourceSpec != nil && g.NamedResourceSpec.Value == "":
		return api.Errorf(api.Invalid, "invalid argument for resource %s: specify a number or a name", kind)
	case g.DiscreteResourceSpec != nil && g.DiscreteResourceSpec.Value < 1:
		return api.Errorf(api.Invalid,
			"invalid argument for resource %s: reserve at least 1, or remove the reservation", kind)
	}
	return nil
}
