package dispatch

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

// TestOnlyTaskMessagesArePaced uses up the burst of taskMessageRate. The node's own progress must cause no message.
func TestOnlyTaskMessagesArePaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture()
		found(f)
		f.must(api.Create(aService("s", 0)), api.Create(aTask("t1", "s", "n1")))
		h := newHub(t.Context(), f.store)
		s := h.open("n1", func(error) {})
		status := func(state swarm.TaskState) api.Op {
			return api.Status(&api.Task{Task: swarm.Task{ID: "t1", Status: swarm.TaskStatus{State: state}}})
		}
		for _, tt := range []struct {
			name string
			op   api.Op
			want time.Duration
		}{
			{"a new node", api.Create(aNode("n3", 3)), 0},
			{"a task runs", status(swarm.TaskStateRunning), 0},
			{"a task has failed", status(swarm.TaskStateFailed), time.Second},
			{"a new task", api.Create(aTask("t2", "s", "n1")), time.Second},
		} {
			h.flush(s)
			f.must(tt.op)
			h.mu.Lock()
			h.catchUp()
			h.mu.Unlock()
			began := time.Now()
			for range 2 * taskMessageRate {
				if err := h.pace(t.Context(), s); err != nil {
					t.Fatal(err)
				}
			}
			if got := time.Since(began).Round(time.Millisecond); got != tt.want {
				t.Errorf("%s: the messages took %s, want %s", tt.name, got, tt.want)
			}
			time.Sleep(time.Second) // restores the burst
		}
	})
}
