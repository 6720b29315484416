package daemon

import (
	"slices"
	"testing"

	"shoal/control/api/routes"
	"shoal/control/dockerapi"
	"shoal/control/dockerapi/wire"
	"shoal/node/engineapi"
	"shoal/node/metrics"
)

// TestServedRoutesAreDeclared fails for a served route that is not declared, and for the reverse.
func TestServedRoutesAreDeclared(t *testing.T) {
	d := &Daemon{metrics: metrics.New("v1", "nft", nil)}
	served := slices.Concat(wire.UnsupportedRoutes(),
		d.routes(engineapi.New(engineapi.Config{}), dockerapi.New(dockerapi.Config{})).Routes())
	for _, route := range routes.All() {
		at := slices.Index(served, route.String())
		if at < 0 {
			t.Errorf("%s is declared twice, or has no handler", route)
			continue
		}
		served = slices.Delete(served, at, at+1)
	}
	for _, route := range served {
		t.Errorf("%s is served but not declared: add it to control/api/routes/table.go", route)
	}
}
