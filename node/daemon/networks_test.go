package daemon

import (
	"testing"

	"shoal/control/api"
	"shoal/node/bridges"
	"shoal/node/cluster"
	"shoal/node/containers"
)

// TestNodeNetworks: the listed ids are those with which services refer to these networks.
func TestNodeNetworks(t *testing.T) {
	d := &Daemon{standalone: &containers.Store{}, bridges: &bridges.Store{}, cluster: &cluster.Node{}}
	for _, n := range (localNetworks{d}).List() {
		if known := api.PredefinedNetwork(n.Name); n.Name != "bridge" &&
			(known == nil || known.ID != n.ID || known.Spec.DriverConfiguration.Name != n.Driver) {
			t.Errorf("%s: listed as %s of driver %s", n.Name, n.ID, n.Driver)
		}
	}
}
