package images

import (
	"errors"
	"io"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"shoal/control/api"
	"shoal/node/runtime"
	"shoal/node/runtime/fake"
	"shoal/node/runtime/runtimetest"
	"shoal/node/settings"
)

const day = 24 * time.Hour

// pulling returns a manager and a worker. The worker has pulled the images, one after the other.
func pulling(t *testing.T, refs ...string) (manager, worker *node) {
	c := newCluster(t, 2, refs...)
	for _, ref := range refs {
		if _, err := c.nodes[1].runtime.Pull(t.Context(), ref, "", io.Discard); err != nil {
			t.Fatal(err)
		}
	}
	return c.nodes[0], c.nodes[1]
}

// collect runs one pass, as if it were later.
func (n *node) collect(gc settings.ImageGC, later time.Duration) error {
	c := Collector{Images: n.Exchange, Remove: n.RemoveImage}
	gc.Enabled = true
	return c.collect(n.c.t.Context(), gc, time.Now().Add(later))
}

// wantImages checks the node's images, by their short names without digests.
func wantImages(t *testing.T, r runtime.Runtime, want string) {
	t.Helper()
	all, err := r.Images(t.Context())
	var names []string
	for _, i := range all {
		name, _, _ := strings.Cut(runtime.FamiliarRef(i.Name), "@")
		names = append(names, name)
	}
	if slices.Sort(names); err != nil || strings.Join(names, " ") != want {
		t.Errorf("left are %q, want %s: %v", names, want, err)
	}
}

// TestCollectByAge: old images go, but none that is needed, and what exists here only must be allowed.
func TestCollectByAge(t *testing.T) {
	manager, worker := pulling(t, "old:1", "rollback:1", "tagged:1")
	manager.use("docker.io/library/rollback:1")
	worker.load("own:1", "a", 1)
	worker.load("own:1", "b", 1)
	if err := worker.Tag(t.Context(), "tagged:1", "mine:1"); err != nil {
		t.Fatal(err)
	}
	const all = "mine:1 old:1 own own:1 rollback:1 tagged:1"
	manager.down = true
	gc := settings.ImageGC{MaxUnusedAge: 30 * day, Local: settings.KeepLocal}
	if err := worker.collect(gc, 31*day); api.KindOf(err) != api.Unavailable {
		t.Errorf("without a manager: %v", err)
	}
	wantImages(t, worker, all)
	manager.down = false
	for _, step := range []struct {
		local settings.LocalImages
		later time.Duration
		want  string
	}{
		{settings.RemoveLocal, 29 * day, all},
		{settings.KeepLocal, 31 * day, "mine:1 own own:1 rollback:1 tagged:1"},
		{settings.RemoveUntagged, 31 * day, "mine:1 own:1 rollback:1 tagged:1"},
		{settings.RemoveLocal, 31 * day, "rollback:1"},
	} {
		gc.Local = step.local
		if err := worker.collect(gc, step.later); err != nil {
			t.Error(err)
		}
		wantImages(t, worker, step.want)
	}
}

// TestCollectBySpace: the longest unused images go, and only as many as it takes.
func TestCollectBySpace(t *testing.T) {
	_, worker := pulling(t, "a:1", "b:1", "c:1", "d:1")
	if _, err := worker.EnsureImage(t.Context(), "a:1", ""); err != nil {
		t.Fatal(err)
	}
	space, err := worker.ImageSpace(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	gc := settings.ImageGC{MinFreeBytes: space.Free + 3<<19, MinUnusedAge: time.Hour} // one and a half images
	if err := worker.collect(gc, time.Minute); !errors.Is(err, errShort) {
		t.Errorf("while all images are new: %v", err)
	}
	wantImages(t, worker, "a:1 b:1 c:1 d:1")
	if err := worker.collect(gc, 2*time.Hour); err != nil {
		t.Error(err)
	}
	wantImages(t, worker, "a:1 d:1")
}

// TestCollectorRuns: the age counts from the last use, also by a container that was gone again at once.
func TestCollectorRuns(t *testing.T) {
	for enabled, want := range map[bool]string{true: "daily:1", false: "daily:1 once:1"} {
		synctest.Test(t, func(t *testing.T) {
			e := New(Config{
				Runtime: fake.New(fake.Config{Registry: []string{"daily:1", "once:1"}}),
				Cluster: func() Cluster { return nil }, Member: func() bool { return false },
				Logger: slog.New(slog.DiscardHandler),
			})
			gc := settings.ImageGC{Enabled: enabled, MaxUnusedAge: 2 * day, Local: settings.KeepLocal}
			c := Collector{Images: e, Remove: e.RemoveImage, Settings: func() settings.ImageGC { return gc }}
			go c.Run(t.Context())
			_, once := e.EnsureImage(t.Context(), "once:1", "")
			_, daily := e.EnsureImage(t.Context(), "daily:1", "")
			err := errors.Join(once, daily)
			for range 3 {
				spec := runtime.Container{ID: runtimetest.NewID(), Name: "job", Image: "daily:1"}
				err = errors.Join(err, e.Create(t.Context(), spec), e.Remove(t.Context(), spec.ID))
				time.Sleep(day)
			}
			if err != nil {
				t.Fatal(err)
			}
			wantImages(t, e, want)
		})
	}
}
