package leader

import (
	"shoal/control/api"
	"shoal/control/orchestrate"
	"shoal/control/store"
)

// wakeAddresses queues the floating addresses that are moving.
func (s *reconciler) wakeAddresses(c store.Change) {
	if k := c.Kind(); k != api.KindAddress && k != api.KindNode {
		return
	}
	for _, address := range store.All[*api.Address](s.Store.View()) {
		if address.Move.NodeID != "" {
			s.queue.add(api.KeyOf(address))
		}
	}
}

func (s *reconciler) planAddress(d *plannedView, k api.Key) {
	if address := store.Get[*api.Address](d.View, k.ID); address != nil {
		s.apply(d, k, orchestrate.PlanAddressMove(s.now, address, d.Node(address.Move.NodeID)))
	}
}
