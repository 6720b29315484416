package main

import (
	"path"
	"strings"
	"testing"
	"time"

	"shoal/control/api"
	"shoal/control/api/routes"
	"shoal/control/backup"
	"shoal/control/store"
)

func TestForcedNodeRemovalNamesTheLostVolumes(t *testing.T) {
	c, n := &api.Cluster{}, &api.Node{Number: 1}
	n.Volumes = &api.VolumeInventory{Local: []string{"data"}}
	c.ID, n.ID = "c", "n"
	state := store.New()
	if err := state.Commit(1, time.Now(), []api.Op{api.Create(c), api.Create(n)}); err != nil {
		t.Fatal(err)
	}
	var snapshot strings.Builder
	if err := backup.Write(&snapshot, state.View()); err != nil {
		t.Fatal(err)
	}
	for response, want := range map[string]string{snapshot.String(): "these volumes: data\n", "": "failed to check"} {
		d := &daemon{answer: "{}", answers: map[string]string{path.Base(routes.SnapshotSave.String()): response}}
		out, err := d.netctl(t, "node", "rm", "--force", "n")
		if err != nil || !strings.Contains(out, want) || !strings.Contains(d.asked, "/nodes/n?force") {
			t.Errorf("got %q and the error %v after %s, want %q", out, err, d.asked, want)
		}
	}
}
