package ui

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"shoal/control/access"
	"shoal/control/api"
	"shoal/control/api/routes"
)

// joinTab opens the web UI on a daemon that applies the real access rule of GET /swarm to a user with the role.
func joinTab(t *testing.T, role api.Role, write bool) tab {
	b, _ := signedIn(t, write)
	b.daemon.HandleFunc("GET /swarm", func(w http.ResponseWriter, _ *http.Request) {
		var caller access.Caller
		caller.Role = role
		if err := caller.CheckRoute(routes.SwarmInspect); err != nil {
			writeJSON(w, http.StatusForbidden, outcome{Message: err.Error()})
			return
		}
		fmt.Fprint(w, `{"JoinTokens": {"Worker": "TOKEN-worker", "Manager": "TOKEN-manager"}}`)
	})
	b.daemon.HandleFunc("GET /info", func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, `{"Swarm": {"NodeID": "n1"}}`)
	})
	b.daemon.HandleFunc("GET /nodes/n1", func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, `{"ManagerStatus": {"Addr": "[2001:db8::1]:2377"}}`)
	})
	return b
}

func TestJoinCommand(t *testing.T) {
	admin := joinTab(t, api.RoleAdmin, true)
	for _, role := range []string{"worker", "manager"} {
		want := `{"Command":"netctl swarm join --token TOKEN-` + role + ` [2001:db8::1]:2377"}`
		if _, got := admin.send("GET /ui/join/"+role, ""); strings.TrimSpace(got) != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
	admin.refused("GET /ui/join/leader", 400, "use worker or manager")
}

func TestJoinCommandRequiresAdminAndWrite(t *testing.T) {
	joinTab(t, api.RoleAdmin, false).refused("GET /ui/join/worker", 403, "--write")
	for _, role := range []api.Role{api.RoleDeployer, api.RoleReader} {
		joinTab(t, role, true).expect("GET /ui/join/worker", 403, "ask an admin")
	}
}
