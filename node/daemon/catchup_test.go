package daemon

import (
	"slices"
	"testing"

	"shoal/control/api/routes"
	"shoal/control/dockerapi"
	"shoal/control/dockerapi/wire"
)

// TestClusterRoutesWaitForTheManager fails for a new route that could answer while a restarted manager replays its log.
func TestClusterRoutesWaitForTheManager(t *testing.T) {
	withoutState := []string{"POST /swarm/init", "POST /swarm/join", "POST /swarm/leave", "POST /swarm/unlock",
		"GET /shoal/whoami"}
	rt, cluster := wire.NewRouter(nil), dockerapi.New(dockerapi.Config{})
	cluster.Mount(rt)
	cluster.MountOwn(rt, nil)
	for _, route := range routes.All() {
		waits := route.Has(routes.ClusterState)
		if slices.Contains(rt.Routes(), route.String()) && waits == slices.Contains(withoutState, route.String()) {
			t.Errorf("%s has the flag routes.ClusterState: %v", route, waits)
		}
	}
}
