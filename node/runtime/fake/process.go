package fake

import (
	"context"
	"fmt"
	"io"
	"sync"
	"syscall"
	"time"

	dockercontainer "github.com/moby/moby/api/types/container"

	"shoal/node/runtime"
)

// running returns a container in which programs can run now.
func (f *Runtime) running(id string) (*container, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	c, err := f.find(id)
	switch {
	case err != nil:
		return nil, err
	case c.status.State != runtime.Running:
		return nil, runtime.NotRunning(id)
	case c.status.Paused:
		return nil, runtime.Paused(id)
	}
	return c, nil
}

// program is a program that StartProcess has started.
type program struct {
	f   *Runtime
	c   *container
	pid int
	did ExecResult

	output chan []byte
	input  chan []byte
	// ended is closed when the input ends, left when the client has gone, killed by Kill, exited when code is set.
	ended, left, killed, exited chan struct{}
	endInput, leave, kill       func()
	code                        int
	stdin                       bool
}

// StartProcess starts a program that does what the container's Process.Exec says.
func (f *Runtime) StartProcess(_ context.Context, id string, p runtime.Process) (runtime.Program, error) {
	if len(p.Args) == 0 || p.Args[0] == "" {
		return nil, runtime.Invalid("no command specified to run in container %s", id)
	}
	c, err := f.running(id)
	if err != nil {
		return nil, err
	}
	started := &program{
		f: f, c: c, stdin: p.Stdin, output: make(chan []byte), input: make(chan []byte),
		ended: make(chan struct{}), left: make(chan struct{}), killed: make(chan struct{}), exited: make(chan struct{}),
	}
	if c.process.Exec != nil {
		started.did = c.process.Exec(p.Args)
	}
	if started.did.Error != nil {
		return nil, fmt.Errorf("run %s in container %s: %w", p.Args[0], id, started.did.Error)
	}
	started.endInput = sync.OnceFunc(func() { close(started.ended) })
	started.leave = sync.OnceFunc(func() { close(started.left) })
	started.kill = sync.OnceFunc(func() { close(started.killed) })
	if !p.Stdin {
		started.endInput()
	}
	f.mu.Lock()
	f.lastPID++
	started.pid = f.lastPID
	f.mu.Unlock()
	go started.run()
	return started, nil
}

// run does what the program is to do, until the container ends.
func (p *program) run() {
	defer close(p.output)
	defer close(p.exited)
	if p.did.Output != "" {
		p.give([]byte(p.did.Output))
	}
	for p.did.Echoes {
		select {
		case text := <-p.input:
			p.give(text)
			continue
		case <-p.ended:
		case <-p.c.done:
			p.code = 128 + int(syscall.SIGKILL)
			return
		}
		break
	}
	if p.did.Hangs {
		select {
		case <-p.c.done:
		case <-p.killed:
		}
		p.code = 128 + int(syscall.SIGKILL)
		return
	}
	p.code = p.did.Exit
}

func (p *program) give(text []byte) {
	select {
	case p.output <- text:
	case <-p.left:
	case <-p.c.done:
	}
}

// Next waits for output.
func (p *program) Next() (runtime.OutputStream, []byte, error) {
	select {
	case <-p.left:
	case text, ok := <-p.output:
		if ok {
			return runtime.Stdout, text, nil
		}
	}
	return 0, nil, io.EOF
}

// Write gives the program input.
func (p *program) Write(text []byte) (int, error) {
	if !p.stdin {
		return 0, runtime.Invalid("the process has no open standard input")
	}
	select {
	case p.input <- append([]byte(nil), text...):
		return len(text), nil
	case <-p.ended:
	case <-p.exited:
	}
	return 0, io.ErrClosedPipe
}

// CloseStdin ends the input.
func (p *program) CloseStdin(context.Context) error {
	p.endInput()
	return nil
}

// Close leaves the program alone.
func (p *program) Close() error {
	p.leave()
	return nil
}

// Kill kills the program.
func (p *program) Kill(context.Context) (ran bool, err error) {
	select {
	case <-p.exited:
		return false, nil
	default:
	}
	p.kill()
	<-p.exited
	return true, nil
}

// PID returns a number that no other process of the fake has.
func (p *program) PID() int { return p.pid }

// Resize ignores the size.
func (p *program) Resize(context.Context, uint32, uint32) error { return nil }

// Wait returns the exit code.
func (p *program) Wait(ctx context.Context) (int, error) {
	select {
	case <-p.exited:
	case <-ctx.Done():
		select {
		case <-p.exited:
		default:
			return 0, context.Cause(ctx)
		}
	}
	return p.code, nil
}

// PIDs returns the process id of the container's first process.
func (f *Runtime) PIDs(_ context.Context, id string) ([]int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	c, err := f.find(id)
	if err == nil && c.status.State != runtime.Running {
		err = runtime.NotRunning(id)
	}
	if err != nil {
		return nil, err
	}
	return []int{c.status.PID}, nil
}

// Stats returns one process, a megabyte of memory, and processor time since the start.
func (f *Runtime) Stats(ctx context.Context, id string) (out dockercontainer.StatsResponse, err error) {
	if _, err = f.PIDs(ctx, id); err != nil {
		return out, err
	}
	c, err := f.Get(ctx, id)
	out.Read = time.Now()
	out.CPUStats.CPUUsage.TotalUsage = uint64(time.Since(c.StartedAt))
	out.MemoryStats.Usage, out.PidsStats.Current = 1<<20, 1
	return out, err
}

// Pause marks a running container as paused.
func (f *Runtime) Pause(_ context.Context, id string) error {
	c, err := f.running(id)
	if err != nil {
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	c.status.Paused = c.status.State == runtime.Running
	return nil
}

// Unpause marks a paused container as not paused.
func (f *Runtime) Unpause(_ context.Context, id string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	c, err := f.find(id)
	if err == nil && !c.status.Paused {
		err = runtime.NotPaused(id)
	}
	if err == nil {
		c.status.Paused = false
	}
	return err
}

// UpdateLimits keeps the limits.
func (f *Runtime) UpdateLimits(_ context.Context, id string, limits runtime.Limits) error {
	if err := limits.Validate(); err != nil {
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	c, err := f.find(id)
	if err == nil {
		c.spec.Limits = limits
	}
	return err
}

// Rename gives a container another name.
func (f *Runtime) Rename(_ context.Context, id, name string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	c, err := f.find(id)
	if err == nil {
		c.spec.Name, c.status.Name = name, name
	}
	return err
}
