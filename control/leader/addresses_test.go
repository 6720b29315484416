package leader

import (
	"net/netip"
	"testing"
	"time"

	"shoal/control/api"
	"shoal/control/store"
)

// A move that stayed in the state would make its target take the address back after every later failure.
func TestEveryAddressMoveEnds(t *testing.T) {
	for name, end := range map[string]func(m *model, nodeID string){
		"success": func(m *model, nodeID string) {
			m.node(nodeID, func(n *api.Node) { n.Addresses = []api.AddressStatus{{ID: "a", State: api.AddressHolder}} })
			m.plan()
			if store.Get[*api.Address](m.view(), "a").Move.NodeID == "" {
				t.Error("the move ended immediately, although the report may be out of date")
			}
			m.settle(api.AddressMoveTimeout / 4)
		},
		"degraded target": func(m *model, nodeID string) {
			m.node(nodeID, func(n *api.Node) { n.Addresses = []api.AddressStatus{{ID: "a", Degraded: "drained"}} })
			m.settle(api.AddressMoveTimeout / 4)
		},
		"timeout":       func(m *model, _ string) { m.settle(2 * api.AddressMoveTimeout) },
		"leader change": func(m *model, _ string) { m.elect(); m.settle(2 * api.AddressMoveTimeout) },
	} {
		t.Run(name, func(t *testing.T) {
			m := newModel(t, 2)
			m.settle(time.Second)
			target := m.view().Nodes()[1].ID
			m.commit(api.Create(&api.Address{
				ID: "a", Move: api.AddressMove{NodeID: target, Since: m.now},
				Spec: api.AddressSpec{Name: "web", VRID: 1, Addrs: []netip.Addr{netip.MustParseAddr("192.0.2.80")}},
			}))
			m.plan()
			if store.Get[*api.Address](m.view(), "a").Move.NodeID != target {
				t.Fatal("the move ended before its target could take the address")
			}
			end(m, target)
			if move := store.Get[*api.Address](m.view(), "a").Move; move.NodeID != "" {
				t.Errorf("the move %+v has not ended", move)
			}
		})
	}
}
