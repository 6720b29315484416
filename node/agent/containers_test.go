package agent_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/swarm"

	"shoal/node/agent"
	"shoal/node/runtime"
	"shoal/node/runtime/fake"
	"shoal/test/framework/stall"
)

// timed is the fake runtime, in which something else happens to a container at the worst moment.
type timed struct {
	*fake.Runtime
	created func(id string) error // before Create returns
	looked  func()                // after Get
	killed  func(id string) error // instead of Kill
	stopped func(id string)       // before Stop returns
	waited  func(id string)       // before Wait
}

func (r *timed) Create(ctx context.Context, spec runtime.Container) error {
	if err := r.Runtime.Create(ctx, spec); err != nil || r.created == nil {
		return err
	}
	return r.created(spec.ID)
}

func (r *timed) Get(ctx context.Context, id string) (runtime.Status, error) {
	st, err := r.Runtime.Get(ctx, id)
	if r.looked != nil {
		r.looked()
	}
	return st, err
}

func (r *timed) Kill(ctx context.Context, id, signal string) error {
	if r.killed != nil {
		return r.killed(id)
	}
	return r.Runtime.Kill(ctx, id, signal)
}

func (r *timed) Stop(ctx context.Context, id, signal string, grace time.Duration) error {
	err := r.Runtime.Stop(ctx, id, signal, grace)
	if r.stopped != nil {
		r.stopped(id)
	}
	return err
}

func (r *timed) Wait(ctx context.Context, id string) (runtime.Status, error) {
	if r.waited != nil {
		r.waited(id)
	}
	return r.Runtime.Wait(ctx, id)
}

// newTimed returns containers on a timed runtime, and a function that returns their events so far.
func newTimed() (r *timed, c *agent.Containers, told func() []string) {
	var lines journal
	r = &timed{Runtime: fake.New(fake.Config{Images: []string{"web"}})}
	c = agent.NewContainers(r, func(action events.Action, _ string, attributes map[string]string) {
		lines.add("%s", strings.TrimSpace(string(action)+" "+attributes["exitCode"]+attributes["signal"]))
	})
	return r, c, lines.all
}

func run(ctx context.Context, t *testing.T, c *agent.Containers, id string) {
	t.Helper()
	if err := c.Create(ctx, runtime.Container{ID: id, Name: id[:8], Image: "web"}); err != nil {
		t.Fatal(err)
	}
	if _, err := c.Start(ctx, id); err != nil {
		t.Fatal(err)
	}
}

// TestWaitWhileItEnds: whoever begins to wait for a container while it exits learns of that.
func TestWaitWhileItEnds(t *testing.T) {
	ctx, cancel := stall.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	r, c, _ := newTimed()
	r.looked = func() { time.Sleep(20 * time.Microsecond) } // lets the others go on
	for i := range 60 {
		id := fmt.Sprintf("%064x", i)
		run(ctx, t, c, id)
		var all sync.WaitGroup
		all.Go(func() { _, _ = c.Wait(ctx, id) })
		all.Go(func() {
			if err := r.Exit(id, 3); err != nil {
				t.Error(err)
			}
		})
		all.Go(func() {
			wait, err := c.Await(ctx, id, container.WaitConditionNotRunning)
			if err != nil {
				t.Error(err)
				return
			}
			if last, err := wait(ctx); err != nil || last.ExitCode != 3 {
				t.Errorf("container %d has exited with %d: %v", i, last.ExitCode, err)
			}
		})
		if all.Wait(); t.Failed() {
			return
		}
	}
}

// TestWaitWhileItIsCreated: whoever waits for a container that cannot be created learns that there is none.
func TestWaitWhileItIsCreated(t *testing.T) {
	ctx, cancel := stall.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	r, c, _ := newTimed()
	for _, until := range []container.WaitCondition{
		container.WaitConditionNotRunning, container.WaitConditionNextExit, container.WaitConditionRemoved,
	} {
		var wait func(context.Context) (runtime.Status, error)
		r.created = func(id string) (err error) {
			if wait, err = c.Await(ctx, id, until); err != nil {
				t.Fatal(err)
			}
			return errors.Join(errors.New("the disk is full"), r.Runtime.Remove(ctx, id))
		}
		if err := c.Create(ctx, runtime.Container{ID: boxID, Name: "box", Image: "web"}); err == nil {
			t.Fatal("it was created")
		}
		if _, err := wait(ctx); err != nil {
			t.Errorf("%s: %v", until, err)
		}
	}
}

// TestKilledWhileItEnds: a container exits by itself just before its user removes it, and the runtime has not recorded
// the exit yet. Everybody learns of the exit before the removal.
func TestKilledWhileItEnds(t *testing.T) {
	r, c, told := newTimed()
	run(t.Context(), t, c, boxID)
	wait, err := c.Await(t.Context(), boxID, container.WaitConditionRemoved)
	if err != nil {
		t.Fatal(err)
	}
	r.killed = runtime.NotRunning
	r.waited = func(id string) { _ = r.Exit(id, 7) } // fails if it has exited
	if err := c.Remove(t.Context(), boxID); err != nil {
		t.Fatal(err)
	}
	if last, err := wait(t.Context()); err != nil || last.ExitCode != 7 {
		t.Errorf("it has exited with %d: %v", last.ExitCode, err)
	}
	if want := []string{"create", "start", "kill 9", "die 7", "destroy"}; !slices.Equal(told(), want) {
		t.Errorf("events %q, not %q", told(), want)
	}
}

// TestStoppedAndStartedAgain: two users restart a container at the same time. Neither waits for the end of the run that
// the other one has begun.
func TestStoppedAndStartedAgain(t *testing.T) {
	ctx, cancel := stall.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	r, c, told := newTimed()
	run(ctx, t, c, boxID)
	again := func(id string) {
		if err := c.Recreate(ctx, runtime.Container{ID: id, Name: "box", Image: "web"}); err != nil {
			t.Error(err)
		}
		if _, err := c.Start(ctx, id); err != nil {
			t.Error(err)
		}
	}
	r.stopped = again
	if err := c.Stop(ctx, boxID, "", time.Second); err != nil {
		t.Error(err)
	}
	r.killed = func(id string) error {
		if err := r.Runtime.Kill(ctx, id, "SIGKILL"); err != nil {
			return err
		}
		again(id)
		return nil
	}
	if err := c.End(ctx, boxID); err != nil {
		t.Error(err)
	}
	want := []string{"create", "start", "kill 15", "die 143", "start", "stop", "kill 9", "die 137", "start"}
	if !slices.Equal(told(), want) {
		t.Errorf("events %q, not %q", told(), want)
	}
}

// TestUserStopsATask: the task gets its signal once no node sends new clients to it, also if the user does not wait for
// that. It does not become ready any more.
func TestUserStopsATask(t *testing.T) {
	n := newNode(t)
	n.assign(true, task("t1", "web", running))
	n.untilState("t1", running)
	err := n.agent.Stop(t.Context(), "t1", "SIGNONE", time.Second)
	if err == nil || n.count("publish t1 draining") != 0 {
		t.Errorf("an unknown signal: %v", err)
	}
	gone, leave := context.WithCancel(t.Context())
	leave()
	if err := n.agent.Stop(gone, "t1", "SIGINT", time.Second); err != nil {
		t.Error(err)
	}
	n.untilState("t1", swarm.TaskStateFailed)
	n.inOrder("publish t1 ready", "publish t1 draining", "settle t1", "event t1 kill 2", "event t1 stop ")

	held := make(chan struct{})
	n.table.mu.Lock()
	n.table.held = held
	n.table.mu.Unlock()
	n.network.set(func(w *network) { w.deaf["t2"] = true })
	n.assign(false, task("t2", "web", running))
	n.until("it starts", func() bool { return n.count("event t2 start ") == 1 })
	stopped := make(chan error)
	go func() { stopped <- n.agent.Stop(t.Context(), "t2", "", time.Second) }()
	n.until("it drains", func() bool { return n.count("publish t2 draining") == 1 })
	n.network.set(func(w *network) { w.deaf["t2"] = false })
	n.until("it listens", func() bool { return n.count("publish t2 draining") == 2 })
	close(held)
	if err := <-stopped; err != nil || n.count("publish t2 ready") != 0 {
		t.Errorf("stopped while it started: %v", err)
	}
}
