package containerd

import (
	"bufio"
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/containerd/containerd/api/services/tasks/v1"
	"github.com/containerd/errdefs"
	"github.com/containerd/errdefs/pkg/errgrpc"

	"shoal/internal/wait"
	"shoal/node/runtime"
)

// retryPause is how long a watcher waits before it asks containerd again after an error.
const retryPause = 500 * time.Millisecond

// watch starts a goroutine that waits until the running task exits, and records the exit.
func (r *Runtime) watch(c *container) {
	gone := make(chan struct{})
	r.mu.Lock()
	c.taskDeleted = gone
	r.mu.Unlock()
	r.watchers.Go(func() {
		if end, ended := r.awaitEnd(c.rec.Spec.ID); ended {
			r.recordExit(c, end)
			close(gone)
		}
	})
}

// taskExit describes the end of a task. lost is set if the exit was not observed.
type taskExit struct {
	code int
	at   time.Time
	lost bool
}

// awaitEnd waits until the task has exited. It returns false if the runtime is closed first. If containerd does not
// have the task any more, the task was killed together with its shim.
func (r *Runtime) awaitEnd(id string) (end taskExit, ended bool) {
	complained := false
	for {
		answer, err := r.client.TaskService().Wait(r.ctx, &tasks.WaitRequest{ContainerID: id})
		err = errgrpc.ToNative(err)
		switch {
		case err == nil:
			return taskExit{code: int(answer.ExitStatus), at: answer.ExitedAt.AsTime()}, true
		case r.ctx.Err() != nil:
			return taskExit{}, false
		case errdefs.IsNotFound(err):
			return taskExit{code: unobservedExitCode, at: time.Now().UTC(), lost: true}, true
		case !complained:
			r.log.Warn("failed to watch a container, will retry", "container", id, "error", err)
			complained = true
		}
		if wait.Sleep(r.ctx, retryPause) != nil {
			return taskExit{}, false
		}
	}
}

// recordExit records the exit and deletes the task in containerd. If the record cannot be written, the task is kept, so
// that the exit can still be read there.
func (r *Runtime) recordExit(c *container, end taskExit) {
	oom := outOfMemory(r.cfg.cgroupOf(&c.rec.Spec))
	r.mu.Lock()
	c.rec.State, c.rec.PID, c.rec.Paused = runtime.Exited, 0, false
	c.rec.ExitCode, c.rec.FinishedAt, c.rec.OOMKilled, c.rec.Lost = end.code, end.at, oom, end.lost && !oom
	id := c.rec.Spec.ID
	r.mu.Unlock()
	err := errors.Join(r.persist(c), r.closeStdin(c), r.cfg.removeFiles(id))
	c.finish()
	if err == nil {
		err = r.deleteTask(r.ctx, id)
	}
	if err != nil && r.ctx.Err() == nil {
		r.log.Error("failed to clean up an exited container", "container", id, "error", err)
	}
}

// cgroupPath returns the path of a container's cgroup below the cgroup hierarchies.
func (c *Config) cgroupPath(id string) string {
	return filepath.Join(c.CgroupParent, c.Namespace, id)
}

// outOfMemory reads the kernel's count of OOM kills, which exists until the task is deleted: memory.events in cgroup
// v2, memory.oom_control in v1. It returns false for a container without a memory controller.
func outOfMemory(cgroup string) bool {
	for _, path := range []string{
		filepath.Join("/sys/fs/cgroup", cgroup, "memory.events"),
		filepath.Join("/sys/fs/cgroup/memory", cgroup, "memory.oom_control"),
	} {
		if raw, err := os.ReadFile(path); err == nil {
			return oomKills(raw) > 0
		}
	}
	return false
}

func oomKills(raw []byte) int {
	for lines := bufio.NewScanner(bytes.NewReader(raw)); lines.Scan(); {
		key, value, _ := bytes.Cut(lines.Bytes(), []byte(" "))
		if string(key) != "oom_kill" {
			continue
		}
		if n, err := strconv.Atoi(string(value)); err == nil {
			return n
		}
	}
	return 0
}
