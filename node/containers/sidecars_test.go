package containers

import (
	"testing"

	"shoal/node/runtime"
)

// The owner can exit again while Shoal restarts its sidecar. The sidecar must then start after the owner's next
// restart, although it has no restart policy.
func TestSidecarStartsAfterAFailedRestart(t *testing.T) {
	w := newWorld(t)
	owner := w.create(w.onBridge("vpn"))
	request := w.request("app")
	request.Networks = []Network{on(SharePrefix + "vpn")}
	sidecar := w.create(request)
	w.start(owner)
	w.start(sidecar)
	if err := w.containers.End(t.Context(), owner); err != nil {
		t.Fatal(err)
	}
	w.start(owner)
	for _, fails := range []string{"the namespace is gone", ""} {
		w.mu.Lock()
		w.fails = fails
		w.mu.Unlock()
		err := w.store.restartSidecar(sidecar, owner)
		st, _ := w.containers.Get(t.Context(), sidecar)
		if runs := st.State == runtime.Running; runs != (fails == "") || runs != (err == nil) {
			t.Fatalf("the start fails with %q: the sidecar is %s, %v", fails, st.State, err)
		}
	}
}
