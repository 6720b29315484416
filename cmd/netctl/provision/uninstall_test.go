package provision

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/orchestrate/localvolumes"
)

func TestUninstallNamesEachLoss(t *testing.T) {
	losses := localvolumes.Losses{{Volume: "data"}, {Volume: "db", Standby: &api.VolumeStandby{ID: "s"}}}
	n := swarm.Node{ID: "n"}
	expectError(t, checkLosses(losses[:1], n, false), "only copy of these volumes: data. Run netctl node drain")
	expectError(t, checkLosses(losses, n, false), "netctl volume failover --standby s db")
	expectError(t, checkLosses(losses, n, true), "data, db (standby copy). They leave")
}

func TestUnreachableServerGetsTheCommandsThatRemoveIt(t *testing.T) {
	c := cluster{nodes: []swarm.Node{{ID: "m"}, {ID: "w"}}}
	c.nodes[0].Spec.Role, c.nodes[0].Status.Addr = swarm.NodeRoleManager, "192.0.2.1"
	c.nodes[1].Description.Hostname = "h2"
	for destination, want := range map[string]string{
		"root@192.0.2.1:22": "demote m\n    netctl node rm m", "h2": ":\n    netctl node rm w",
		"me@alias": ":\n    netctl node rm w", "unknown": "netctl node rm NODE",
	} {
		srv, err := parseDestination(destination)
		if err != nil {
			t.Fatal(err)
		}
		if got := removalAdvice(c, map[string]string{"w": "me@alias"}, srv); !strings.HasSuffix(got, want) {
			t.Errorf("%s: %s", destination, got)
		}
	}
}
