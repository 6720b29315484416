package containerd

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/containerd/containerd/api/services/tasks/v1"
	"github.com/containerd/containerd/v2/pkg/cio"
	"github.com/containerd/errdefs"
	"github.com/containerd/errdefs/pkg/errgrpc"
	"golang.org/x/sys/unix"

	"shoal/internal/wait"
)

// execProcess is a process that was started in a container beside the first one. The shim keeps it and its open files
// until it is deleted, also after its end. So the directory with its named pipes is there for as long, and its name
// tells the next daemon which processes this one has left.
type execProcess struct {
	container, id, dir string
	// goesOn is set if the process may run to its end although nobody waits for it.
	goesOn bool
}

// The first part of the directory's name. The ids of process and container follow.
const (
	programDir = "program" // the process goes on when its daemon has gone
	checkDir   = "check"   // it does not
)

func (c *Config) newExec(container string, goesOn bool) execProcess {
	kind, id := checkDir, rand.Text()
	if goesOn {
		kind = programDir
	}
	dir := filepath.Join(c.execDir(), strings.Join([]string{kind, id, container}, "."))
	return execProcess{container: container, id: id, dir: dir, goesOn: goesOn}
}

// parseExec returns the process whose named pipes are in the directory.
func parseExec(dir string) (e execProcess, ok bool) {
	parts := strings.SplitN(filepath.Base(dir), ".", 3)
	if len(parts) != 3 {
		return e, false
	}
	return execProcess{container: parts[2], id: parts[1], dir: dir, goesOn: parts[0] == programDir}, true
}

// execDir returns the directory that holds the named pipes of programs while they run.
func (c *Config) execDir() string { return filepath.Join(c.StateDir, "streams") }

// streams makes the directory for the process's named pipes. forget removes it.
func (e execProcess) streams(stdin, terminal bool) (*cio.FIFOSet, error) {
	if err := os.MkdirAll(e.dir, 0o700); err != nil {
		return nil, fmt.Errorf("create the streams of the exec process: %w", err)
	}
	config := cio.Config{
		Stdout: filepath.Join(e.dir, "stdout"), Stderr: filepath.Join(e.dir, "stderr"), Terminal: terminal,
	}
	if stdin {
		config.Stdin = filepath.Join(e.dir, "stdin")
	}
	return cio.NewFIFOSet(config, nil), nil
}

// forget deletes a process that has ended or was never started, and its named pipes. It is fine if the process was
// already deleted with its container. The error for a process that runs has no class.
func (r *Runtime) forget(ctx context.Context, e execProcess) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), killTimeout)
	defer cancel()
	_, err := r.client.TaskService().DeleteProcess(ctx,
		&tasks.DeleteProcessRequest{ContainerID: e.container, ExecID: e.id})
	if err = errgrpc.ToNative(err); err != nil && !errdefs.IsNotFound(err) {
		return fmt.Errorf("delete a process of container %s: %w", e.container, err)
	}
	return os.RemoveAll(e.dir)
}

// release forgets a process now if that is possible, or else as soon as it is.
func (r *Runtime) release(ctx context.Context, e execProcess) {
	if r.forget(ctx, e) != nil {
		r.watchers.Go(func() { r.putAway(e) })
	}
}

// putAway waits until a process has ended, or kills it if it must not go on, and forgets it. It tries until that has
// succeeded, or the runtime is closed.
func (r *Runtime) putAway(e execProcess) {
	stop := e.dropOutput()
	defer stop()
	for complained := false; ; {
		var err error
		if e.goesOn {
			_, err = r.awaitProcess(e)
		} else {
			_, err = r.killProcess(r.ctx, e)
		}
		// One that was never started cannot be killed, but forgotten.
		forgotten := r.forget(r.ctx, e)
		if forgotten == nil || r.ctx.Err() != nil {
			return
		}
		if !complained {
			r.log.Warn("failed to clean up an exec process, will retry", "container", e.container,
				"error", errors.Join(err, forgotten))
			complained = true
		}
		if wait.Sleep(r.ctx, retryPause) != nil {
			return
		}
	}
}

// dropOutput reads what the process writes, which would otherwise wait for a reader, until stop is called.
func (e execProcess) dropOutput() (stop func()) {
	var open outputs
	for _, name := range []string{"stdout", "stderr"} {
		// Without O_NONBLOCK, opening the pipe of an ended process would last for ever.
		path := filepath.Join(e.dir, name)
		fd, err := unix.Open(path, unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
		if err != nil { // one with a terminal has no stderr
			continue
		}
		pipe := os.NewFile(uintptr(fd), path)
		open = append(open, pipe)
		go func() { _, _ = io.Copy(io.Discard, pipe) }() // ends with stop
	}
	return func() { _ = open.close() }
}

// adoptProcesses puts away the processes that an earlier daemon started in containers, one after the other: there may
// be thousands, and containerd starts a program for each question about one.
func (r *Runtime) adoptProcesses() error {
	entries, err := os.ReadDir(r.cfg.execDir())
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("list leftover exec processes: %w", err)
	}
	var left []execProcess
	for _, entry := range entries {
		dir := filepath.Join(r.cfg.execDir(), entry.Name())
		if e, ok := parseExec(dir); ok {
			left = append(left, e)
		} else if err := os.RemoveAll(dir); err != nil {
			return fmt.Errorf("remove the streams of leftover exec processes: %w", err)
		}
	}
	r.watchers.Go(func() {
		for _, e := range left {
			if r.ctx.Err() != nil {
				return
			}
			stop := e.dropOutput()
			r.release(r.ctx, e)
			stop()
		}
	})
	return nil
}

// awaitProcess waits until the process has exited, or the runtime is closed. If containerd does not know the process
// any more, it was killed together with its container.
func (r *Runtime) awaitProcess(e execProcess) (int, error) {
	for {
		ended, err := r.client.TaskService().Wait(r.ctx, &tasks.WaitRequest{ContainerID: e.container, ExecID: e.id})
		err = errgrpc.ToNative(err)
		switch {
		case err == nil:
			return int(ended.ExitStatus), nil
		case r.ctx.Err() != nil:
			return 0, r.ctx.Err()
		case errdefs.IsNotFound(err):
			return unobservedExitCode, nil
		}
		if wait.Sleep(r.ctx, retryPause) != nil {
			return 0, r.ctx.Err()
		}
	}
}

// killRetry is the pause between two attempts to kill a process that is still starting.
const killRetry = 20 * time.Millisecond

// killProcess kills a process and waits until it has exited, for at most killTimeout. A process whose start was
// interrupted may still begin to run, and cannot be killed before, so killProcess tries again. ran is false if the
// process had exited before.
func (r *Runtime) killProcess(ctx context.Context, e execProcess) (ran bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, killTimeout)
	defer cancel()
	service := r.client.TaskService()
	for {
		_, err := service.Kill(ctx,
			&tasks.KillRequest{ContainerID: e.container, ExecID: e.id, Signal: uint32(syscall.SIGKILL)})
		if err == nil {
			ran = true
			_, err = service.Wait(ctx, &tasks.WaitRequest{ContainerID: e.container, ExecID: e.id})
		}
		if err = errgrpc.ToNative(err); err == nil || errdefs.IsNotFound(err) {
			return ran, nil
		}
		pause := killRetry
		if errdefs.IsUnavailable(err) { // containerd restarts
			pause = retryPause
		}
		if wait.Sleep(ctx, pause) != nil {
			return ran, err
		}
	}
}
