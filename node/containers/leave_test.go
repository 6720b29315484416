package containers

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"shoal/node/runtime"
)

func TestLeavingTheSwarmOnlyDisconnectsContainers(t *testing.T) {
	w := newWorld(t)
	temporary, bridged := w.request("temporary"), w.request("bridged")
	temporary.AutoRemove = true
	bridged.Networks = append(bridged.Networks, on("bridge"))
	running := map[string][]string{
		w.create(w.request("box")): nil, w.create(temporary): nil, w.create(bridged): {"bridge"},
	}
	for id := range running {
		w.start(id)
	}
	stopped := w.create(w.request("stopped"))

	w.outside = true
	if err := w.store.LeaveSwarm(t.Context()); err != nil {
		t.Fatal(err)
	}
	w.store.Close()
	w.open()
	for id, networks := range running {
		r, _ := w.store.Get(id)
		st, err := w.runtime.Get(t.Context(), id)
		if err != nil || st.State != runtime.Running || !slices.Equal(r.NetworkNames, networks) ||
			w.store.LocalTasks()[r.TaskID] == nil {
			t.Errorf("the container is %s (%v), with the record %+v", st.State, err, r)
		}
	}
	if err := w.store.Start(t.Context(), stopped); err == nil || !strings.Contains(err.Error(), "network disconnect") {
		t.Errorf("starting a container whose overlay network is gone: %v", err)
	}
	if err := w.store.Disconnect(t.Context(), stopped, "open"); err != nil {
		t.Fatal(err)
	}
	w.start(stopped)
}

// A restart policy can start a container at the moment when the node has stopped its agent to leave the swarm.
func TestLeavingTheSwarmDoesNotWaitForStarts(t *testing.T) {
	w := newWorld(t)
	local, attached := w.create(w.onBridge("local")), w.create(w.request("attached"))
	w.noAgent.Store(true)
	results := map[string]chan error{local: make(chan error, 1), attached: make(chan error, 1)}
	for id, result := range results {
		go func() { result <- w.store.Start(t.Context(), id) }()
		for r, _ := w.store.Get(id); !r.Wanted; r, _ = w.store.Get(id) {
			if len(result) > 0 {
				t.Fatalf("the start did not wait for the agent: %v", <-result)
			}
			time.Sleep(time.Millisecond)
		}
	}
	if err := w.store.LeaveSwarm(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := <-results[attached]; err == nil || !strings.Contains(err.Error(), "network disconnect") {
		t.Errorf("the start on an overlay network: %v", err)
	}
	w.noAgent.Store(false)
	w.refresh()
	if err := <-results[local]; err != nil {
		t.Errorf("the start on a bridge network: %v", err)
	}
}

// The agent removes a container that does not exist for the store, and a node that leaves its swarm removes the
// directory of an empty store.
func TestContainerWithDamagedRecordExistsUntilItIsRemoved(t *testing.T) {
	w := newWorld(t)
	id := w.create(w.request("box"))
	w.store.Close()
	if err := os.WriteFile(filepath.Join(w.dir, "standalone", id, recordFile), []byte("{"), 0o600); err != nil {
		t.Fatal(err)
	}
	w.open()
	if !w.store.Exists(id) || w.store.Empty() {
		t.Error("the container would be deleted automatically")
	}
	if err := w.store.Remove(t.Context(), id, true, true); err != nil || w.store.Exists(id) || !w.store.Empty() {
		t.Errorf("the container still exists after its removal: %v", err)
	}
}
