package containers

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"shoal/control/api"
)

// describe returns whether the managers have a task for the container, and its interface names.
func (w *world) describe(id string) string {
	r, _ := w.store.Get(id)
	w.mu.Lock()
	defer w.mu.Unlock()
	_, assigned := w.tasks[r.TaskID]
	return fmt.Sprint(assigned, r.Allocation.Local, r.Allocation.Interfaces)
}

func TestRunningContainerLeavesAndJoinsOverlay(t *testing.T) {
	w := newWorld(t)
	id := w.create(w.request("box"))
	w.start(id)
	before, _ := w.store.Get(id)
	connected := "true false map[gateway:eth1 id-open:eth0]"
	if got := w.describe(id); got != connected {
		t.Errorf("after the start: %s", got)
	}
	if err := w.store.Disconnect(t.Context(), id, "open"); err != nil {
		t.Fatal(err)
	}
	disconnected := "false true map[]"
	if got := w.describe(id); got != disconnected {
		t.Errorf("after the disconnect: %s", got)
	}
	w.refuse = api.Errorf(api.Unavailable, "no address left")
	if err := w.store.Connect(t.Context(), id, on("open")); err == nil || w.describe(id) != disconnected {
		t.Errorf("after a failed connect: %v, %s", err, w.describe(id))
	}
	w.refuse = nil
	if err := w.store.Connect(t.Context(), id, on("open")); err != nil {
		t.Fatal(err)
	}
	if after, _ := w.store.Get(id); w.describe(id) != connected || after.TaskID != before.TaskID {
		t.Errorf("after the connect: %s, task %s", w.describe(id), after.TaskID)
	}
}

// An older leader would ignore the new parts of a request and report success.
func TestOlderManagersAreDetected(t *testing.T) {
	w := newWorld(t)
	w.oldManagers = true
	id := w.create(w.request("box"))
	w.start(id)
	static := w.request("static")
	static.Networks[0].Addrs = []netip.Addr{netip.MustParseAddr("10.0.1.9")}
	_, createErr := w.store.Create(t.Context(), static)
	for _, err := range []error{createErr, w.store.Disconnect(t.Context(), id, "open")} {
		if err == nil || !strings.Contains(err.Error(), "upgrade the managers") {
			t.Errorf("got %v", err)
		}
	}
}
