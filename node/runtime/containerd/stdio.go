package containerd

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"

	"github.com/containerd/containerd/api/services/tasks/v1"
	"golang.org/x/sys/unix"
)

// If the shim of containerd 1.6 starts the log writer itself, it gives the container no standard input. So a
// container with open input gets named pipes for all its streams, and this package starts the log writer in the
// shim's place.

// pipes are the named pipes of one container.
type pipes struct{ dir string }

func (c *Config) pipes(id string) pipes {
	return pipes{filepath.Join(c.StateDir, "stdio", id)}
}

func (p pipes) path(name string) string { return filepath.Join(p.dir, name) }

// create creates the pipes and sets their paths in the request.
func (p pipes) create(request *tasks.CreateTaskRequest) error {
	if err := errors.Join(p.remove(), os.MkdirAll(p.dir, 0o700)); err != nil {
		return fmt.Errorf("create the directory for the container's streams: %w", err)
	}
	for name, field := range map[string]*string{
		"stdin": &request.Stdin, "stdout": &request.Stdout, "stderr": &request.Stderr,
	} {
		if name == "stderr" && request.Terminal {
			continue
		}
		*field = p.path(name)
		if err := unix.Mkfifo(*field, 0o600); err != nil {
			return fmt.Errorf("create the container's %s: %w", name, err)
		}
	}
	return nil
}

func (p pipes) remove() error { return os.RemoveAll(p.dir) }

// outputs are the reading ends of a container's output, for its log writer.
type outputs []*os.File

// open opens the reading ends of the output. It must run before the shim opens the writing ends, which would block
// without a reader.
func (p pipes) open(terminal bool) (outputs, error) {
	names := []string{p.path("stdout"), p.path("stderr")}
	if terminal {
		names[1] = os.DevNull
	}
	var open outputs
	for _, name := range names {
		fd, err := unix.Open(name, unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
		if err == nil {
			err = unix.SetNonblock(fd, false)
		}
		if err != nil {
			return nil, errors.Join(fmt.Errorf("open %s: %w", name, err), open.close())
		}
		open = append(open, os.NewFile(uintptr(fd), name))
	}
	return open, nil
}

func (o outputs) close() error {
	var errs []error
	for _, f := range o {
		errs = append(errs, f.Close())
	}
	return errors.Join(errs...)
}

// startLogWriter starts the log writer. The writer gets the output as file descriptors 3 and 4, and reports on 5 that
// it is ready. It outlives this process.
func (r *Runtime) startLogWriter(o outputs, rec *record) error {
	program, target, err := r.logWriterCommand(rec)
	if err != nil {
		return err
	}
	ready, tell, err := os.Pipe()
	if err != nil {
		return fmt.Errorf("create a pipe to the log writer: %w", err)
	}
	defer ready.Close()
	cmd := exec.Command(program, LogCommand, target)
	cmd.ExtraFiles = append(append(cmd.ExtraFiles, o...), tell)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	err = cmd.Start()
	if err := errors.Join(err, tell.Close()); err != nil {
		return fmt.Errorf("start the log writer: %w", err)
	}
	go func() { _ = cmd.Wait() }() // it ends with the container, maybe after this process
	if _, err := ready.Read(make([]byte, 1)); err != nil && !isEOF(err) {
		return fmt.Errorf("wait for the log writer: %w", err)
	}
	return nil
}
