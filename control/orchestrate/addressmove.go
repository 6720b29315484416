package orchestrate

import (
	"time"

	"shoal/control/api"
)

// PlanAddressMove ends the move of a floating address when its target holds the address, or after a timeout. A target
// that later recovers from a failure then does not take the address back. target is nil if the node was removed.
func PlanAddressMove(now time.Time, address *api.Address, target *api.Node) (p Plan) {
	if address.Move.NodeID == "" {
		return p
	}
	// The start time is from another manager's clock, which may be ahead.
	waits := now.Sub(address.Move.Since).Abs() < api.AddressMoveTimeout
	if waits && target != nil && target.AddressStatus(address.ID).State != api.AddressHolder {
		p.Wake = address.Move.Since.Add(api.AddressMoveTimeout)
		return p
	}
	next := *address
	next.Move = api.AddressMove{}
	p.Ops = []api.Op{api.Update(&next)}
	return p
}
