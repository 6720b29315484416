package dockerapi

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/store"
)

func newAddressManager(t *testing.T) *cluster {
	c := newManager(t)
	c.upgrade()
	c.api.mountAddresses(c.router)
	c.expectAddress("POST", "", `{"Name":" web ","Addrs":["2001:db8::80","::ffff:192.0.2.80"],"VRID":7}`, 200, "web")
	return c
}

func (c *cluster) expectAddress(method, path string, body any, status int, words string) {
	c.Helper()
	got, text := c.do(method, "/shoal/addresses"+path, body)
	if got != status || !strings.Contains(text, words) {
		c.Errorf("%s %s %v: got %d %s, want %d with %q", method, path, body, got, text, status, words)
	}
}

func TestInvalidAddressesAreNotStored(t *testing.T) {
	c := newAddressManager(t)
	if got := fmt.Sprint(c.store.View().AddressByName("web").Spec.Addrs); got != "[192.0.2.80 2001:db8::80]" {
		t.Errorf("the stored addresses are %s", got)
	}
	node := c.self().Copy()
	node.Status.Addr = "192.0.2.1"
	c.commit(api.Update(node))
	const valid = `"Name":"b","Addrs":["192.0.2.81"]`
	for _, tc := range []struct {
		fields string
		status int
		words  string
	}{
		{`"Addrs":["192.0.2.81"]`, 400, "invalid name"},
		{`"Name":"192.0.2.81","Addrs":["192.0.2.81"]`, 400, "invalid name"},
		{`"Name":"a,b","Addrs":["192.0.2.81"]`, 400, "invalid name"},
		{`"Name":"b"`, 400, "requires one IPv4 address"},
		{`"Name":"b","Addrs":["192.0.2.81","192.0.2.82"]`, 400, "requires one IPv4 address"},
		{`"Name":"b","Addrs":[""]`, 400, "cannot be a floating address"},
		{`"Name":"b","Addrs":["127.0.0.1"]`, 400, "cannot be a floating address"},
		{`"Name":"b","Addrs":["224.0.0.18"]`, 400, "cannot be a floating address"},
		{`"Name":"b","Addrs":["fe80::1"]`, 400, "cannot be a floating address"},
		{`"Name":"b","Addrs":["2001:db8::81%eth0"]`, 400, "cannot be a floating address"},
		{valid + `,"Constraints":["node.labels.edge=1"]`, 400, "expected one operator"},
		{valid + `,"Constraints":["node.label.edge==1"]`, 400, "unknown node attribute"},
		{valid + `,"VRID":7`, 409, "already uses VRID 7"},
		{`"Name":"web","Addrs":["192.0.2.81"]`, 409, "already exists"},
		{`"Name":"b","Addrs":["192.0.2.81","2001:db8::80"]`, 409, "is already the floating address web"},
		{`"Name":"b","Addrs":["192.0.2.1"]`, 409, "is the address of node"},
	} {
		c.expectAddress("POST", "", "{"+tc.fields+"}", tc.status, tc.words)
	}
	if n := len(store.All[*api.Address](c.store.View())); n != 1 {
		t.Errorf("%d addresses are stored", n)
	}
}

func TestAddressesGetDistinctVRIDsUpToTheLimit(t *testing.T) {
	c := newAddressManager(t)
	for i := range int(api.LimitAddresses.Most) {
		status, words := http.StatusOK, "VRID"
		if i == int(api.LimitAddresses.Most)-1 {
			status, words = http.StatusBadRequest, api.LimitAddresses.Instead
		}
		c.expectAddress("POST", "", fmt.Sprintf(`{"Name":"a%d","Addrs":["198.51.100.%d"]}`, i, i+1), status, words)
	}
}

func TestAddressesRequireUpgradedNodes(t *testing.T) {
	c := newManager(t)
	c.api.mountAddresses(c.router)
	c.expectAddress("POST", "", `{"Name":"web","Addrs":["192.0.2.80"]}`, 503, "runs version 1")
}

func TestAddressMovesOnlyToHealthyCandidates(t *testing.T) {
	c := newAddressManager(t)
	id := c.store.View().AddressByName("web").ID
	for _, tc := range []struct {
		node   swarm.NodeState
		report api.AddressStatus
		status int
		words  string
	}{
		{swarm.NodeStateDown, api.AddressStatus{State: api.AddressBackup}, 409, "the node is down"},
		{swarm.NodeStateReady, api.AddressStatus{State: api.AddressConflict, Reason: "in use"}, 409, "in use"},
		{swarm.NodeStateReady, api.AddressStatus{State: api.AddressIneligible, Reason: "no link"}, 409, "no link"},
		{swarm.NodeStateReady, api.AddressStatus{State: api.AddressBackup, Degraded: "drained"}, 409, "drained"},
		{swarm.NodeStateReady, api.AddressStatus{State: api.AddressBackup}, 200, c.self().ID},
		{swarm.NodeStateReady, api.AddressStatus{}, 200, c.self().ID},
	} {
		node := c.self().Copy()
		tc.report.ID = id
		node.Status.State, node.Addresses = tc.node, []api.AddressStatus{tc.report}
		c.commit(api.Update(node))
		c.expectAddress("POST", "/web/move?node="+node.ID, nil, tc.status, tc.words)
		if moves := c.store.View().AddressByName("web").Move.NodeID != ""; moves != (tc.status == 200) {
			t.Errorf("%+v: a move is stored: %t", tc, moves)
		}
	}
	c.expectAddress("POST", "/web/move", nil, 400, "node is required")
	c.expectAddress("DELETE", "/"+id[:3], nil, 404, "not found") // a short name must not select an ID
	c.expectAddress("DELETE", "/web", nil, 200, id)
	c.expectAddress("DELETE", "/web", nil, 404, "not found")
}
