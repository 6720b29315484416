package containers

import (
	"context"
	"os"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/node/runtime"
	"shoal/test/framework/stall"
)

// TestSlowDisk: while a record waits for the disk, everything that only reads goes on, and nobody else gets the name.
func TestSlowDisk(t *testing.T) {
	w := newWorld(t)
	id := w.create(w.request("box"))
	waits, disk, write := make(chan string, 1), make(chan struct{}), w.store.write
	w.store.write = func(path string, record any) error {
		waits <- path
		<-disk
		return write(path, record)
	}
	renamed := make(chan error, 1)
	go func() { renamed <- w.store.Rename(context.Background(), id, "tin") }()
	<-waits
	read := make(chan string, 1)
	go func() {
		r, _ := w.store.Get(id)
		w.store.StatusChanged("other", swarm.TaskStatus{})
		read <- r.Name
	}()
	select {
	case name := <-read:
		if name != "box" {
			t.Errorf("before its record is on disk it is called %s", name)
		}
	case <-stall.Expiry(t, 10*time.Second):
		t.Error("who reads waits for the disk")
	}
	if _, err := w.store.Create(t.Context(), w.request("tin")); api.KindOf(err) != api.Conflict {
		t.Errorf("another container gets the name: %v", err)
	}
	close(disk)
	if err := <-renamed; err != nil {
		t.Error(err)
	}
	if r, _ := w.store.Get(id); r.Name != "tin" {
		t.Errorf("it is called %s", r.Name)
	}
}

// TestRemovedWhileSaved: a change that was under way when its container was removed does not bring the record back.
func TestRemovedWhileSaved(t *testing.T) {
	w := newWorld(t)
	id := w.create(w.request("box"))
	e, err := w.store.find(id)
	if err != nil {
		t.Fatal(err)
	}
	waits, disk, write := make(chan string, 1), make(chan struct{}), w.store.write
	w.store.write = func(path string, record any) error {
		waits <- path
		<-disk
		return write(path, record)
	}
	changed, removed := make(chan error, 1), make(chan error, 1)
	go func() { changed <- w.store.change(e, func(r *Record) { r.Wanted = false }) }()
	<-waits
	go func() { removed <- w.store.Remove(context.Background(), id, false, true) }()
	for gone := false; !gone; time.Sleep(time.Millisecond) {
		w.store.mu.Lock()
		gone = e.removed
		w.store.mu.Unlock()
	}
	close(disk)
	if err := <-changed; err != nil {
		t.Error(err)
	}
	if err := <-removed; err != nil {
		t.Error(err)
	}
	if _, err := os.Stat(w.store.dir(id)); !os.IsNotExist(err) {
		t.Errorf("its directory is still there: %v", err)
	}
}

// TestEndOfTheTaskBefore: the agent may tell of the end of a container's last task while the record of the next one
// waits for the disk. That is not the answer to the new start.
func TestEndOfTheTaskBefore(t *testing.T) {
	w := newWorld(t)
	e, err := w.store.find(w.create(w.request("box")))
	if err != nil {
		t.Fatal(err)
	}
	for _, taskID := range []string{"before", "next"} {
		w.store.StatusChanged("before", swarm.TaskStatus{State: swarm.TaskStateShutdown})
		if err := w.store.change(e, func(r *Record) { r.TaskID = taskID }); err != nil {
			t.Fatal(err)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := w.store.awaitStart(ctx, e, time.Now()); api.KindOf(err) != api.Unavailable {
		t.Errorf("the start does not wait for its own task: %v", err)
	}
}

// TestRestartingWhileSaved checks the state of a container while the record of its next start waits for the disk.
// docker stop does nothing to a container that neither runs nor restarts.
func TestRestartingWhileSaved(t *testing.T) {
	for _, tt := range []struct{ before, restarts int }{{0, 1}, {3, 4}, {3, 0}} {
		w := newWorld(t)
		e, err := w.store.find(w.create(w.request("box")))
		if err == nil {
			err = w.store.change(e, func(r *Record) { r.TaskID, r.Restarts = "ended", tt.before })
		}
		if err != nil {
			t.Fatal(err)
		}
		var restarting bool
		write := w.store.write
		w.store.write = func(path string, record any) error {
			restarting = w.store.Restarting(runtime.Status{ID: e.id, State: runtime.Exited, ExitCode: 1})
			return write(path, record)
		}
		if _, err := w.store.recordNewTask(t.Context(), w, e, tt.restarts); err != nil {
			t.Fatal(err)
		}
		if restarting != (tt.restarts > 0) {
			t.Errorf("restart %d after %d restarts: restarting is %v", tt.restarts, tt.before, restarting)
		}
	}
}
