package metrics

import "shoal/control/api"

var (
	addressHolder = gauge("shoal_address_holder", "Whether this node holds the floating address.", "address")
	addressState  = gauge("shoal_address_state",
		"Role of this node in the election for a floating address: 1 for the current state.", "address", "state")
	addressDegraded = gauge("shoal_address_degraded",
		"Whether this node holds the floating address only if no healthy candidate does.", "address")
	addressTakeovers = counter("shoal_address_takeovers_total",
		"Times that this node became the holder of a floating address.", "address")
)

var addressStates = []api.AddressState{
	api.AddressIneligible, api.AddressProbing, api.AddressConflict, api.AddressBackup, api.AddressHolder,
}

func (o out) addresses(s *Sources) {
	if len(s.Addresses) == 0 {
		return
	}
	roles, err := s.Roles()
	o.failed("addresses", err)
	for _, role := range roles {
		address := s.Addresses[role.ID]
		if address == nil { // it was just removed
			continue
		}
		name := address.Spec.Name
		o.put(addressHolder, oneIf(role.State == api.AddressHolder), name)
		o.put(addressDegraded, oneIf(role.Degraded != ""), name)
		o.put(addressTakeovers, float64(role.Takeovers), name)
		for _, state := range addressStates {
			o.put(addressState, oneIf(role.State == state), name, string(state))
		}
	}
}

func oneIf(condition bool) float64 {
	if condition {
		return 1
	}
	return 0
}
