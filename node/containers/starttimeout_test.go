package containers

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
)

func TestStartTimeoutNamesACause(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	for _, state := range []swarm.TaskState{"", swarm.TaskStateAssigned, swarm.TaskStatePreparing,
		swarm.TaskStateStarting} {
		for _, cause := range []string{"", "the network is not ready"} {
			e := &entry{status: swarm.TaskStatus{State: state, Err: cause}}
			err := new(Store).awaitStart(ctx, e, time.Now())
			_, got, _ := strings.Cut(err.Error(), ": ")
			if got == "" || cause != "" && got != cause || cause == "" && !strings.Contains(got, string(state)) {
				t.Errorf("state %q, cause %q: got %q", state, cause, err)
			}
		}
	}
}
