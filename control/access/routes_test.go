package access

import (
	"slices"
	"testing"
	"time"

	"shoal/control/api"
	"shoal/control/api/routes"
	"shoal/control/store"
)

func TestNetworkPolicyRoutes(t *testing.T) {
	both := []api.Role{api.RoleReader, api.RoleDeployer}
	for route, allowed := range map[*routes.Route][]api.Role{
		routes.AllowRules: both, routes.AllowRefused: both, routes.AllowSuggest: both,
		routes.AllowLog:      {api.RoleReader}, // a node's log contains all stacks
		routes.NetworkUpdate: {api.RoleDeployer},
	} {
		for _, role := range both {
			err := Caller{UserSpec: api.UserSpec{Role: role}}.CheckRoute(route)
			if (err == nil) != slices.Contains(allowed, role) {
				t.Errorf("%s, %s: %v", route, role, err)
			}
		}
	}
}

func TestNetworkUpdateNamesANetwork(t *testing.T) {
	n, s := &api.Network{}, store.New()
	n.ID, n.Spec.Name, n.Spec.Labels = "id", "shop_back", map[string]string{api.LabelStack: "shop"}
	if err := s.Commit(1, time.Unix(1, 0), []api.Op{api.Create(n)}); err != nil {
		t.Fatal(err)
	}
	for stack, want := range map[string]string{"shop": "id", "blog": ""} {
		deployer := Caller{UserSpec: api.UserSpec{Role: api.RoleDeployer, Stacks: []string{stack}}}
		id, err := deployer.Object(s.View(), routes.NetworkUpdate, "shop_back")
		if id != want || (err == nil) != (want != "") {
			t.Errorf("deployer of %s: %q, %v", stack, id, err)
		}
	}
}
