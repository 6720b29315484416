package overview

import (
	"fmt"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
)

// The advice for an unused copy would delete the only copy of a machine that has joined again.
func TestAMachineThatJoinsAgainHasNoSecondCopy(t *testing.T) {
	for created, want := range map[int64]string{1000: "has joined again", 2000: "--from h2 data h1"} {
		w := newWorld()
		w.web.Spec.Labels = map[string]string{labels.Volume: labels.VolumeStay}
		w.web.Spec.TaskTemplate.ContainerSpec.Mounts = []mount.Mount{{Type: mount.TypeVolume, Source: "data"}}
		w.runs(1, 500).NodeID = w.h2.ID
		w.h2.Status.State, w.h2.DownSince, w.h2.CreatedAt = swarm.NodeStateDown, ago(100), ago(900)
		w.h2.Volumes = &api.VolumeInventory{Local: []string{"data"}, Created: []int64{1000}}
		w.h1.Volumes = &api.VolumeInventory{Local: []string{"data"}, Created: []int64{created}}
		w.h1.CreatedAt, w.h1.Description.Hostname, w.h2.Description.Hostname = ago(50), "server", "server"
		got := fmt.Sprint(OfService(now, w, w.web, w.TasksByService("web")).Problems)
		if !strings.Contains(got, want) || strings.Contains(got, "volume rm") != (created == 2000) {
			t.Errorf("with a volume that was created at %d: %s", created, got)
		}
		if got := OfNode(now, w.h2, w.Nodes).Problems[0].Reason; !strings.HasSuffix(got, "has the ID h2") {
			t.Errorf("the old node is down because %s", got)
		}
	}
}
