package containers

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/mount"

	"shoal/control/api"
	"shoal/node/runtime"
	"shoal/test/framework/need"
	"shoal/test/framework/stall"
)

// TestStartAfterStop: the end of a run, of which the store learns late, does not undo the next start.
func TestStartAfterStop(t *testing.T) {
	w := newWorld(t)
	id := w.create(w.request("box"))
	w.start(id)
	for ends := 1; ends <= 20; ends++ {
		if err := w.runtime.Stop(t.Context(), id, "", time.Minute); err != nil {
			t.Fatal(err)
		}
		w.start(id)
		for timeout := stall.After(10 * time.Second); w.count(events.ActionDie) < ends; time.Sleep(time.Millisecond) {
			if timeout.Expired() {
				t.Fatalf("the end of run %d is not known", ends)
			}
		}
		// The record changes right after the event, so the next change waits for it.
		if err := w.store.Update(t.Context(), id, container.Resources{Memory: 1 << 26}, samePolicy); err != nil {
			t.Fatal(err)
		}
		if r, _ := w.store.Get(id); !r.Wanted {
			t.Fatalf("after run %d the container is not to run", ends)
		}
	}
}

func (w *world) count(action events.Action) (n int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, a := range w.events {
		if a == action {
			n++
		}
	}
	return n
}

func TestRenameAndUpdate(t *testing.T) {
	w := newWorld(t)
	id, other := w.create(w.request("box")), w.create(w.request("other"))
	for _, running := range []bool{false, true} {
		if running {
			w.start(id)
		}
		for _, name := range []string{"tin", "box"} {
			if err := w.store.Rename(t.Context(), id, name); err != nil {
				t.Fatal(err)
			}
			all, err := w.runtime.List(t.Context())
			if r, _ := w.store.Get(id); err != nil || r.Name != name ||
				running && !slices.ContainsFunc(all, func(s runtime.Status) bool { return s.Name == name }) {
				t.Errorf("%+v %+v %v", r, all, err)
			}
		}
		limits := container.Resources{Memory: 1 << 26, MemorySwap: 1 << 27, NanoCPUs: 5e8}
		if err := w.store.Update(t.Context(), id, limits, samePolicy); err != nil {
			t.Fatal(err)
		}
		if r, _ := w.store.Get(id); r.Request.Host.Memory != 1<<26 || r.Request.Limits.Limits.NanoCPUs != 5e8 ||
			*r.Request.Limits.SwapBytes != 1<<26 {
			t.Errorf("updated %+v", r.Request.Limits)
		}
		err := w.store.Update(t.Context(), id, container.Resources{Memory: 1 << 28}, samePolicy)
		if api.KindOf(err) != api.Invalid {
			t.Errorf("more memory than memory and swap space together: %v", err)
		}
	}
	for name, kind := range map[string]api.ErrorKind{"other": api.Conflict, "a b": api.Invalid, "box": api.Invalid} {
		if err := w.store.Rename(t.Context(), id, name); api.KindOf(err) != kind {
			t.Errorf("name %q: %v", name, err)
		}
	}
	if err := w.store.Remove(t.Context(), other, false, false); err != nil {
		t.Error(err)
	}
}

// TestFilesBeforeStart: what a client copies into a container that was never started is there when it starts, on its
// volumes too.
func TestFilesBeforeStart(t *testing.T) {
	need.Root(t)
	w := newWorld(t)
	desired := w.request("box")
	socket := mount.Mount{Type: mount.TypeBind, Source: "/var/run/docker.sock", Target: "/socket",
		BindOptions: &mount.BindOptions{CreateMountpoint: true}}
	_, before := os.Stat(socket.Source)
	desired.Spec.Mounts = []mount.Mount{{Type: mount.TypeVolume, Source: "named", Target: "/named"}, socket}
	id := w.create(desired)
	mounts, release, err := w.store.MountFiles(t.Context(), id)
	if err != nil {
		t.Fatal(err)
	}
	if _, after := os.Stat(socket.Source); (before == nil) != (after == nil) {
		t.Errorf("a directory in the place of Docker's socket: %v before, %v after", before, after)
	}
	if len(mounts) != 1 || mounts[0].Volume != "named" || !strings.Contains(mounts[0].Source, w.dir) {
		t.Errorf("mounts %+v", mounts)
	}
	if err := w.volumes.Remove(t.Context(), "named", true); api.KindOf(err) != api.Conflict {
		t.Errorf("a volume that is being read is removed: %v", err)
	}
	var packed bytes.Buffer
	archive := tar.NewWriter(&packed)
	if err := archive.WriteHeader(&tar.Header{Name: "early", Mode: 0o644, Typeflag: tar.TypeReg}); err != nil {
		t.Fatal(err)
	}
	if err := archive.Close(); err != nil {
		t.Fatal(err)
	}
	at := runtime.FilePath{Container: id, Path: "/", Mounts: mounts}
	if err := w.runtime.WritePath(t.Context(), at, io.Reader(&packed), runtime.WriteOptions{}); err != nil {
		t.Fatal(err)
	}
	release()
	w.start(id)
	if _, err := w.runtime.StatPath(t.Context(), runtime.FilePath{Container: id, Path: "/early"}); err != nil {
		t.Errorf("after the start: %v", err)
	}
	if err := w.store.Remove(t.Context(), id, true, true); err != nil {
		t.Error(err)
	}
}

// docker-compose 1 makes a container on one network, then takes it off and connects it to all of its networks.
func TestConnect(t *testing.T) {
	w := newWorld(t)
	ctx := t.Context()
	id := w.create(w.request("box"))
	open := on("open")
	open.Aliases = []string{"shop"}
	if err := w.store.Connect(ctx, id, open); err != nil {
		t.Errorf("connected twice: %v", err)
	}
	if r, _ := w.store.Get(id); len(r.Request.Networks) != 1 || len(r.Request.Networks[0].Aliases) != 1 {
		t.Errorf("connected twice, it has %+v", r.Request.Networks)
	}
	if err := w.store.Disconnect(ctx, id, "other"); api.KindOf(err) != api.Invalid {
		t.Errorf("disconnected from a network that it is not on: %v", err)
	}
	if err := w.store.Disconnect(ctx, id, "id-op"); err != nil {
		t.Fatal(err)
	}
	w.start(id) // without a network
	if r, _ := w.store.Get(id); len(r.Attachments) != 1 || r.Attachments[0].Network.Spec.Name != api.NetworkNone {
		t.Errorf("it is on %+v", r.Attachments)
	}
	if err := w.containers.End(ctx, id); err != nil {
		t.Fatal(err)
	}
	shut := on("shut")
	if err := w.store.Connect(ctx, id, shut); api.KindOf(err) != api.Forbidden {
		t.Errorf("connected to a network for services: %v", err)
	}
	if err := w.store.Connect(ctx, id, open); err != nil {
		t.Fatal(err)
	}
	w.store.Close()
	w.open()
	r, _ := w.store.Get(id)
	if len(r.Request.Networks) != 1 || r.Request.Networks[0].Target != "id-open" || r.NetworkNames[0] != "open" ||
		r.Request.Networks[0].Aliases[0] != "shop" {
		t.Errorf("connected to %+v %q", r.Request.Networks, r.NetworkNames)
	}
	if err := w.store.Start(ctx, id); err != nil {
		t.Fatal(err)
	}
}

// busyOnce is a runtime that cannot remove a container at first.
type busyOnce struct {
	runtime.Runtime
	refused atomic.Bool
}

func (r *busyOnce) Remove(ctx context.Context, id string) error {
	if r.refused.CompareAndSwap(false, true) {
		return errors.New("containerd restarts")
	}
	return r.Runtime.Remove(ctx, id)
}

// The client of docker run --rm learns of the removal also if that fails at first.
func TestAutoRemoveAgain(t *testing.T) {
	w := newWorld(t)
	busy := &busyOnce{Runtime: w.runtime}
	w.containers.Runtime = busy
	desired := w.request("box")
	desired.AutoRemove = true
	id := w.create(desired)
	removed := w.wait(id, container.WaitConditionRemoved)
	w.start(id)
	if err := w.runtime.Exit(id, 3); err != nil {
		t.Fatal(err)
	}
	if code := removed(); code != 3 || !busy.refused.Load() {
		t.Errorf("code %d, refused before: %v", code, busy.refused.Load())
	}
}

// samePolicy leaves the restart policy as it is.
var samePolicy container.RestartPolicy
