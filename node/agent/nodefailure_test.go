package agent_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/node/runtime"
)

// faults makes the fake runtime behave like a containerd that restarts.
type faults struct {
	// during is the call in which containerd stops. It is down for the next silent calls of Version.
	during atomic.Value
	silent atomic.Int32
	// lost makes every exit look as if it was not observed.
	lost atomic.Bool
}

// interrupt fails a call once. As with a real request in flight, the error does not say that containerd is unavailable.
func (f *faults) interrupt(call string) error {
	if !f.during.CompareAndSwap(call, "") {
		return nil
	}
	f.silent.Store(2)
	return errors.New("ttrpc: closed")
}

func (r *noted) Version(ctx context.Context) (string, error) {
	if r.silent.Add(-1) >= 0 {
		return "", fmt.Errorf("connection refused: %w", errdefs.ErrUnavailable)
	}
	return r.Runtime.Version(ctx)
}

func (r *noted) EnsureImage(ctx context.Context, ref, auth string) (runtime.Image, error) {
	if err := r.interrupt("pull"); err != nil {
		return runtime.Image{}, err
	}
	return r.Runtime.EnsureImage(ctx, ref, auth)
}

func (r *noted) Wait(ctx context.Context, id string) (runtime.Status, error) {
	st, err := r.Runtime.Wait(ctx, id)
	st.Lost = r.lost.Load()
	return st, err
}

func (n *node) blamesItself(id string) bool {
	for _, r := range n.agent.AllReports() {
		if r.TaskID == id {
			return r.Observed.NodeFailure
		}
	}
	return false
}

func TestTaskIsPreparedAgainAfterContainerdRestarts(t *testing.T) {
	for _, call := range []string{"pull", "create"} {
		t.Run(call, func(t *testing.T) {
			t.Parallel()
			n := newNode(t)
			n.runtime.during.Store(call)
			n.assign(true, task("t1", "web", swarm.TaskStateRunning))
			n.untilState("t1", swarm.TaskStateRunning)
			if n.runtime.during.Load() != "" {
				t.Error("containerd did not restart")
			}
		})
	}
}

func TestOnlyFailuresOfTheNodeAreReportedAsSuch(t *testing.T) {
	// whileStopped runs a task, and does something to its container while the daemon is stopped.
	whileStopped := func(do func(n *node, container string) error) func(*node) {
		return func(n *node) {
			n.assign(true, task("t1", "web", swarm.TaskStateRunning))
			n.untilState("t1", swarm.TaskStateRunning)
			n.halt()
			if err := do(n, api.ContainerID("t1")); err != nil {
				n.t.Fatal(err)
			}
			n.boot()
		}
	}
	kill := func(n *node, id string) error { return n.runtime.Kill(n.t.Context(), id, "KILL") }
	for name, c := range map[string]struct {
		happen func(*node)
		byNode bool
	}{
		"power cut": {whileStopped(func(n *node, id string) error {
			n.runtime.lost.Store(true)
			return kill(n, id)
		}), true},
		"reboot": {whileStopped(func(n *node, id string) error { return n.runtime.Remove(n.t.Context(), id) }), true},
		"containerd stops during the start": {func(n *node) {
			n.runtime.during.Store("start")
			n.assign(true, task("t1", "web", swarm.TaskStateRunning))
		}, true},
		"a crash while the daemon is stopped": {whileStopped(kill), false},
		"an invalid command": {func(n *node) {
			n.assign(true, task("t1", "odd", swarm.TaskStateRunning))
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNode(t)
			c.happen(n)
			if st := n.untilState("t1", swarm.TaskStateFailed); n.blamesItself("t1") != c.byNode {
				t.Errorf("node failure: got %v, want %v: %s", !c.byNode, c.byNode, st.Err)
			}
		})
	}
}

func TestTaskRunsItsPinnedImageOrNone(t *testing.T) {
	n := newNode(t)
	first := n.runtime.AddImage("app")
	if err := n.runtime.Tag(t.Context(), "web", "app"); err != nil {
		t.Fatal(err)
	}
	kept, pruned := task("t1", "app", swarm.TaskStateRunning), task("t2", "app", swarm.TaskStateRunning)
	kept.ImageDigests = api.ImageDigests{api.AnyArchitecture: first.Digest}
	pruned.ImageDigests = api.ImageDigests{api.AnyArchitecture: first.ID}
	n.assign(true, kept, pruned)
	n.untilState("t1", swarm.TaskStateRunning)
	if st, err := n.runtime.Get(t.Context(), api.ContainerID("t1")); err != nil || st.ImageID != first.ID {
		t.Errorf("the task runs %s, %v, want %s", st.ImageID, err, first.ID)
	}
	n.untilState("t2", swarm.TaskStateRejected)
	if n.blamesItself("t2") {
		t.Error("a missing image is reported as a failure of the node")
	}
}
