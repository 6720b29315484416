package images

import (
	"strings"
	"testing"

	"shoal/control/api"
	"shoal/node/runtime"
	"shoal/node/settings"
)

const built = api.ProjectImagePrefix + "app-web"

func TestLostReplicaIsRestored(t *testing.T) {
	c := newCluster(t, 3)
	builder := c.nodes[0]
	current, old := builder.load(built+":2", "current", 10), builder.load(built+":1", "old", 10)
	builder.use(current)
	for _, n := range c.nodes[1:] {
		if err := builder.restoreReplicas(t.Context()); err != nil {
			t.Fatal(err)
		}
		for digest, want := range map[string]bool{current: true, old: false} {
			if _, err := n.runtime.Image(t.Context(), built+"@"+digest); (err == nil) != want {
				t.Errorf("%s: image %s: %v, want a copy: %t", n.id, digest, err, want)
			}
		}
		n.mu.Lock()
		n.down = true
		n.mu.Unlock()
	}
	if builder.restoreReplicas(t.Context()) == nil {
		t.Error("no error although all other nodes are unreachable")
	}
	if got := builder.Conditions(); len(got) != 1 || !strings.HasSuffix(got[0].Message, built+":2") {
		t.Errorf("the conditions without a second copy are %v", got)
	}
	c.nodes[1].mu.Lock()
	c.nodes[1].down = false
	c.nodes[1].mu.Unlock()
	if err := builder.restoreReplicas(t.Context()); err != nil || len(builder.Conditions()) > 0 {
		t.Errorf("the conditions with a second copy are %v: %v", builder.Conditions(), err)
	}
}

func TestWorkerReplicatesOnlyImagesOfServices(t *testing.T) {
	worker := newCluster(t, 2).nodes[1]
	image := runtime.Image{Name: built + ":1", Digest: worker.load(built+":1", "", 10)}
	if _, err := worker.replicate(t.Context(), image); err == nil {
		t.Error("the manager accepted an unused image")
	}
	worker.use(image.Digest)
	if host, err := worker.replicate(t.Context(), image); host != "h1" {
		t.Errorf("copied to %q: %v", host, err)
	}
}

func TestProjectImagesAreRemovable(t *testing.T) {
	got := removable([]runtime.Image{
		{ID: "a", Name: built + ":1"}, {ID: "b", Name: built + ":2"}, {ID: "b", Name: "docker.io/library/kept:1"},
	}, settings.KeepLocal)
	if len(got) != 1 || got[0].ID != "a" {
		t.Errorf("removable: %v", got)
	}
}
