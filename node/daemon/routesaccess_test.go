package daemon

import (
	"slices"
	"testing"

	"shoal/control/access"
	"shoal/control/dockerapi"
	"shoal/control/dockerapi/wire"
	"shoal/node/engineapi"
	"shoal/node/metrics"
)

// TestEveryRouteIsClassed fails for a route of which nobody has decided whether readers and deployers may call it.
func TestEveryRouteIsClassed(t *testing.T) {
	d := &Daemon{metrics: metrics.New("v1", "nft", nil)}
	served := slices.Concat(wire.UnsupportedRoutes(),
		d.routes(engineapi.New(engineapi.Config{}), dockerapi.New(dockerapi.Config{})).Routes())
	classed := access.Routes()
	for _, route := range served {
		at := slices.Index(classed, route)
		if at < 0 {
			t.Errorf("%s has no rule: add it to routes in control/access/routes.go", route)
			continue
		}
		classed = slices.Delete(classed, at, at+1)
	}
	for _, route := range classed {
		t.Errorf("control/access/routes.go has %s twice, or the API does not have it", route)
	}
}
