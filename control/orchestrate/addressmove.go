package orchestrate

import (
	"time"

	"shoal/control/api"
)

// minAddressMove gives the target of a move the time to report its role. Its stored report may still say that it holds
// an address that it has just lost.
const minAddressMove = time.Second

// PlanAddressMove ends the move of a floating address when its target holds the address, or after a timeout. A target
// that later recovers from a failure then does not take the address back. target is nil if the node was removed.
func PlanAddressMove(now time.Time, address *api.Address, target *api.Node) (p Plan) {
	if address.Move.NodeID == "" {
		return p
	}
	var duration time.Duration
	if target != nil {
		duration = api.AddressMoveTimeout
		// A degraded target does not try to take the address.
		if status := target.AddressStatus(address.ID); status.State == api.AddressHolder || status.Degraded != "" {
			duration = minAddressMove
		}
	}
	// The start time is from another manager's clock, which may be ahead.
	if now.Sub(address.Move.Since).Abs() < duration {
		p.Wake = address.Move.Since.Add(duration)
		return p
	}
	next := *address
	next.Move = api.AddressMove{}
	p.Ops = []api.Op{api.Update(&next)}
	return p
}
