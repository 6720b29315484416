package agent_test

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/internal/durable"
	"shoal/node/runtime"
)

// history is what managers leave of a task that has ended for good.
func history(t *api.Task) *api.Task {
	out := withDesired(t, shutdown)
	out.Status.State = swarm.TaskStateFailed
	return api.KindTask.Info().ForNodes(out).(*api.Task)
}

// untilRetired waits until the node has recorded that a task is only history.
func (n *node) untilRetired(id string) {
	n.t.Helper()
	n.until("the task is retired", func() bool {
		raw, err := durable.Read(filepath.Join(n.dir, "tasks", id, "state.json"))
		return err == nil && strings.Contains(string(raw), `"Retired":true`)
	})
}

// TestOutputOutlivesItsTask: the container of a task that crashed keeps its files, output and exit code until the
// managers take the task from the node, also over a restart.
func TestOutputOutlivesItsTask(t *testing.T) {
	n := newNode(t)
	crashed := task("t1", "broken", running)
	n.assign(true, crashed)
	n.untilState("t1", swarm.TaskStateFailed)
	n.assign(false, history(crashed))
	n.untilRetired("t1")
	for range 2 {
		c := n.container(api.ContainerID("t1"))
		if c.Name != "web.1.t1" || c.State != runtime.Exited || c.ExitCode != 3 || c.NoFiles {
			t.Errorf("of the container is left %+v", c)
		}
		if text, err := os.ReadFile(c.LogPath); err != nil || !strings.Contains(string(text), "no such table") {
			t.Errorf("its output is %q, %v", text, err)
		}
		if events := n.count("event t1 destroy "); events != 0 {
			t.Errorf("%d events say that it is removed", events)
		}
		n.restart()
	}
	n.unassign(crashed)
	n.untilGone("t1")
	if removed, events := n.count("remove t1"), n.count("event t1 destroy "); removed != 1 || events != 1 {
		t.Errorf("removed %d times, with %d events", removed, events)
	}
	if _, err := n.runtime.Get(t.Context(), api.ContainerID("t1")); api.KindOf(err) != api.NotFound {
		t.Errorf("after its task has left the history: %v", err)
	}
}

// TestContainersOfEarlierVersions: earlier versions removed the container of an ended task from the runtime, and kept
// its status in the task's file. It is listed again, once: after a user has removed it, a restart does not bring it
// back.
func TestContainersOfEarlierVersions(t *testing.T) {
	n := newNode(t)
	crashed := task("t1", "broken", running)
	n.assign(true, crashed)
	n.untilState("t1", swarm.TaskStateFailed)
	n.assign(false, history(crashed))
	n.untilRetired("t1")
	id := api.ContainerID("t1")
	was := n.container(id)
	was.NoFiles = true
	n.halt()
	path := filepath.Join(n.dir, "tasks", "t1", "state.json")
	raw, err := durable.Read(path)
	last, err2 := json.Marshal(was)
	older := strings.Replace(string(raw), "{", `{"Last":`+string(last)+`,"Retired":true,`, 1)
	if err := errors.Join(err, err2, durable.Write(path, []byte(older))); err != nil {
		t.Fatal(err)
	}
	if err := n.runtime.Runtime.Remove(t.Context(), id); err != nil {
		t.Fatal(err)
	}
	n.boot()
	n.until("it is listed", func() bool { _, err := n.runtime.Get(t.Context(), id); return err == nil })
	if now, err := json.Marshal(n.container(id)); err != nil || string(now) != string(last) {
		t.Errorf("it is\n%s, and was\n%s: %v", now, last, err)
	}
	if err := n.runtime.Runtime.Remove(t.Context(), id); err != nil {
		t.Fatal(err)
	}
	n.restart()
	n.until("the state is read", func() bool { s, _ := n.agent.Status("t1"); return s.State != "" })
	if _, err := n.runtime.Get(t.Context(), id); api.KindOf(err) != api.NotFound {
		t.Errorf("removed, and there again: %v", err)
	}
}

// TestAnEndedTaskStaysEnded: the managers tell a node of a task that has ended, and the node has no state of it: an
// older version has deleted that, or the disk has lost it. The node neither runs the task again nor reports another
// end.
func TestAnEndedTaskStaysEnded(t *testing.T) {
	for _, desired := range []swarm.TaskState{running, shutdown} {
		for _, lost := range []string{"never there", "missing", "damaged"} {
			t.Run(string(desired)+" "+lost, func(t *testing.T) {
				n := newNode(t)
				done := task("t1", "done", running)
				ended := withDesired(done, desired)
				ended.Status.State = swarm.TaskStateComplete
				ended = api.KindTask.Info().ForNodes(ended).(*api.Task)
				runs := 0
				if lost != "never there" {
					n.assign(true, done)
					n.untilState("t1", swarm.TaskStateComplete)
					n.assign(false, ended)
					n.halt()
					n.loseState("t1", lost == "damaged")
					n.boot()
					runs = 1
				}
				said := len(n.reported("t1"))
				n.assign(true, ended, task("t2", "web", running))
				n.untilState("t2", running)
				n.restart()
				n.assign(false, task("t3", "web", running))
				n.untilState("t3", running)
				if got := n.count("start t1"); got != runs {
					t.Errorf("it ran %d times, want %d", got, runs)
				}
				if news := n.reported("t1")[said:]; len(news) > 0 {
					t.Errorf("the node reported %v", news)
				}
				n.unassign(ended)
				n.untilGone("t1")
			})
		}
	}
}

// The managers send an ended task without its specification. The node's saved state may still say that the task runs,
// for example because the disk was full when it ended.
func TestEndedTaskWithOutdatedState(t *testing.T) {
	for _, when := range []string{"while it runs", "after a restart"} {
		t.Run(when, func(t *testing.T) {
			n := newNode(t)
			web := task("t1", "web", running)
			n.assign(true, web)
			n.untilState("t1", running)
			path := filepath.Join(n.dir, "tasks", "t1", "state.json")
			outdated, err := durable.Read(path)
			if when == "after a restart" {
				n.assign(false, withDesired(web, shutdown))
				n.untilState("t1", shutdown)
			}
			n.assign(false, history(web))
			n.untilRetired("t1")
			n.halt()
			if err := errors.Join(err, durable.Write(path, outdated)); err != nil {
				t.Fatal(err)
			}
			n.boot()
			n.untilRetired("t1")
			if got := n.count("start t1"); got != 1 {
				t.Errorf("the task ran %d times", got)
			}
		})
	}
}

// TestAStartedTaskStartsOnce: a node that has lost the state of a task which it had started says so. Whether the task
// is replaced is up to the restart policy of its service.
func TestAStartedTaskStartsOnce(t *testing.T) {
	n := newNode(t)
	once := task("t1", "web", running)
	n.assign(true, once)
	n.untilState("t1", running)
	n.halt()
	n.loseState("t1", false)
	if err := os.Remove(filepath.Join(n.dir, "assigned.json")); err != nil {
		t.Fatal(err)
	}
	n.boot()
	known := withDesired(once, running)
	known.Status.State = running
	n.assign(true, known)
	if st := n.untilState("t1", swarm.TaskStateFailed); !strings.Contains(st.Err, "lost the state") {
		t.Errorf("the reason is %q", st.Err)
	}
	n.until("its container has stopped", func() bool { return n.count("stop t1") == 1 })
	if runs := n.count("start t1"); runs != 1 {
		t.Errorf("it was started %d times", runs)
	}
}

// loseState deletes what the node has on its disk of how far a task has come, or damages it.
func (n *node) loseState(id string, damage bool) {
	n.t.Helper()
	path := filepath.Join(n.dir, "tasks", id, "state.json")
	err := os.Remove(path)
	if damage {
		err = os.WriteFile(path, []byte("garbage"), 0o600)
	}
	if err != nil {
		n.t.Fatal(err)
	}
}

// TestOutputsAreBounded: what one service leaves takes at most its share, and the newest stays.
func TestOutputsAreBounded(t *testing.T) {
	n := newNode(t)
	const large = 200 << 20
	for _, id := range []string{"t1", "t2"} {
		crashed := task(id, "broken", running)
		n.assign(false, crashed)
		n.untilState(id, swarm.TaskStateFailed)
		if err := os.Truncate(filepath.Join(n.dir, "tasks", id, "log"), large); err != nil { // a sparse file
			t.Fatal(err)
		}
		n.assign(false, history(crashed))
		n.untilRetired(id)
	}
	size := func(id string) int64 {
		info, err := os.Stat(filepath.Join(n.dir, "tasks", id, "log"))
		if err != nil {
			t.Fatal(err)
		}
		return info.Size()
	}
	n.until("the older output is shorter", func() bool { return size("t1") <= 56<<20 })
	if size("t2") != large {
		t.Errorf("of the newer output %d bytes are left", size("t2"))
	}
}

// TestARemovedContainerGoesOnce: the agent reports no second end of a container that a client has removed before.
func TestARemovedContainerGoesOnce(t *testing.T) {
	n := newNode(t)
	done := task("t1", "done", running)
	n.assign(true, done)
	n.untilState("t1", swarm.TaskStateComplete)
	if err := n.runtime.Runtime.Remove(t.Context(), api.ContainerID("t1")); err != nil {
		t.Fatal(err)
	}
	n.unassign(done)
	n.untilGone("t1")
	if events := n.count("event t1 destroy "); events != 0 {
		t.Errorf("%d events say that the container is destroyed", events)
	}
}
