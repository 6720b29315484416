package daemon

import (
	"regexp"
	"slices"
	"strings"
	"testing"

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
	for _, route := range rt.Routes() {
		method, path, _ := strings.Cut(regexp.MustCompile(`\{.*?\}`).ReplaceAllString(route, "x"), " ")
		if isAboutCluster(method, path) == slices.Contains(withoutState, route) {
			t.Errorf("%s waits for the manager: %v", route, isAboutCluster(method, path))
		}
	}
}
