package agent

import (
	"context"
	"errors"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/node/runtime"
	"shoal/node/runtime/logfile"
)

// The outputs of ended tasks take at most outputsMax bytes of the node's disk, those of one service at most
// outputsPerService.
const (
	outputsMax        = 1 << 30
	outputsPerService = outputsMax / 4
)

// endedUnknown reports whether the managers know that the task has ended, and this node does not know how: it has lost
// the task's state, or an older version has deleted it. The node reports nothing of such a task, and does not run it
// again.
func (w *taskRunner) endedUnknown() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.local.Status.State == "" && w.task != nil && !w.task.Alive()
}

// accept accepts a task of which the node has no state. If the managers know that the task has started here, the node
// has lost the state. Then the task is not started a second time: the restart policy of its service decides.
func (w *taskRunner) accept(t *api.Task) {
	if api.Rank(t.Status.State) >= api.Rank(swarm.TaskStateStarting) && !t.Standalone() {
		w.failByNode(swarm.TaskStateFailed, errors.New("the node lost the state of this task after starting it"))
		return
	}
	w.advance(swarm.TaskStateAccepted, "accepted")
}

// retire releases the named volumes of a task that will not run again. As in Docker, its container keeps its files,
// output and anonymous volumes until the task leaves its service's history, or until a user removes the container. A
// container that never ran is removed immediately.
func (w *taskRunner) retire(ctx context.Context) error {
	st, err := w.a.cfg.Runtime.Get(ctx, w.containerID())
	if err == nil && st.State == runtime.Created {
		err = w.removeContainer(ctx)
	}
	if err = ignoreMissing(err); err == nil {
		err = w.unmountVolumes(ctx)
	}
	if err == nil {
		err = w.a.cfg.Volumes.ReleaseNamed(ctx, w.containerID())
	}
	if err != nil {
		return err
	}
	w.mu.Lock()
	w.local.Retired = true
	w.mu.Unlock()
	w.persist()
	return w.a.boundOutputs(ctx)
}

// boundOutputs deletes the oldest output of ended tasks beyond outputsMax and outputsPerService.
func (a *Agent) boundOutputs(ctx context.Context) error {
	a.outputs.Lock()
	defer a.outputs.Unlock()
	list, err := a.cfg.Runtime.List(ctx)
	if err != nil {
		return err
	}
	ended := slices.DeleteFunc(list, func(c runtime.Status) bool {
		return c.State != runtime.Exited || c.Labels[runtime.LabelServiceID] == ""
	})
	slices.SortFunc(ended, func(x, y runtime.Status) int { return y.FinishedAt.Compare(x.FinishedAt) })
	left, used := int64(outputsMax), map[string]int64{}
	for _, c := range ended {
		service := c.Labels[runtime.LabelServiceID]
		size, err := logfile.Shorten(c.LogPath, min(left, outputsPerService-used[service]))
		if err != nil {
			return err
		}
		used[service] += size
		left -= size
	}
	return nil
}
