package fake

import (
	"cmp"
	"context"
	"io"
	"os"
	"path/filepath"
	"time"

	"shoal/node/runtime"
	"shoal/node/runtime/logfile"
)

// attached is a connection to a container's streams. The runtime's mu guards c, output and over.
type attached struct {
	f      *Runtime
	c      *container // Recreate replaces it
	output []frame
	over   bool          // there will be no more output
	news   chan struct{} // holds one token after every change
}

type frame struct {
	stream runtime.OutputStream
	text   string
}

// Attach connects to a container that runs, or is to run.
func (f *Runtime) Attach(_ context.Context, id string) (runtime.Attached, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	c, err := f.find(id)
	if err != nil {
		return nil, err
	}
	a := &attached{f: f, c: c, news: make(chan struct{}, 1)}
	c.attached[a] = struct{}{}
	return a, nil
}

// EndWaiting disconnects the clients of a container that does not run.
func (f *Runtime) EndWaiting(id string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if c, err := f.find(id); err == nil && c.status.State != runtime.Running {
		c.endAttached()
	}
}

// endAttached is called with mu held.
func (c *container) endAttached() {
	for a := range c.attached {
		a.end()
	}
}

// end is called with mu held.
func (a *attached) end() {
	a.over = true
	a.wake()
}

func (a *attached) wake() {
	select {
	case a.news <- struct{}{}:
	default:
	}
}

// Clients returns how many clients are attached to a container, 0 if there is no such container.
func (f *Runtime) Clients(id string) int {
	f.mu.Lock()
	defer f.mu.Unlock()
	if c, err := f.find(id); err == nil {
		return len(c.attached)
	}
	return 0
}

// tell is called with mu held.
func (c *container) tell(stream runtime.OutputStream, lines []string) {
	for _, line := range lines {
		c.hand(frame{stream, line + "\n"})
	}
}

func (c *container) hand(piece frame) {
	for a := range c.attached {
		if !a.over {
			a.output = append(a.output, piece)
			a.wake()
		}
	}
}

// Next waits for output.
func (a *attached) Next() (runtime.OutputStream, []byte, error) {
	for {
		a.f.mu.Lock()
		if len(a.output) > 0 {
			next := a.output[0]
			a.output = a.output[1:]
			a.f.mu.Unlock()
			return next.stream, []byte(next.text), nil
		}
		over := a.over
		a.f.mu.Unlock()
		if over {
			return 0, nil, io.EOF
		}
		<-a.news
	}
}

// Write gives input to a container that runs.
func (a *attached) Write(p []byte) (int, error) {
	a.f.mu.Lock()
	defer a.f.mu.Unlock()
	switch {
	case !a.c.spec.OpenStdin:
		return 0, runtime.Invalid("container %s has no open standard input", a.c.spec.ID)
	case a.c.status.State != runtime.Running:
		return 0, io.ErrClosedPipe
	case a.c.process.Echoes:
		a.c.hand(frame{runtime.Stdout, string(p)})
		if err := a.c.log(string(p)); err != nil {
			return 0, err
		}
	}
	return len(p), nil
}

// log adds to the container's log.
func (c *container) log(text string) error {
	if c.spec.LogPath == "" {
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(c.spec.LogPath), 0o750); err != nil {
		return err
	}
	w, err := c.spec.LogTarget().Open()
	if err != nil {
		return err
	}
	defer w.Close()
	return w.Write(logfile.Entry{Log: text, Stream: "stdout", Time: time.Now().UTC()})
}

// CloseStdin closes the input. A container that echoes its input then exits.
func (a *attached) CloseStdin(context.Context) error {
	a.f.mu.Lock()
	defer a.f.mu.Unlock()
	if a.c.spec.OpenStdin && a.c.process.Echoes && a.c.status.State == runtime.Running {
		a.f.end(a.c, 0)
	}
	return nil
}

// Close ends the connection.
func (a *attached) Close() error {
	a.f.mu.Lock()
	defer a.f.mu.Unlock()
	delete(a.c.attached, a)
	a.output = nil
	a.end()
	return nil
}

// Resize checks that the container runs and ignores the size.
func (f *Runtime) Resize(_ context.Context, id string, _, _ uint32) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	c, err := f.find(id)
	if err != nil {
		return err
	}
	if c.status.State != runtime.Running {
		return runtime.NotRunning(id)
	}
	return nil
}

// Recreate gives a container that does not run another specification.
func (f *Runtime) Recreate(ctx context.Context, spec runtime.Container) error {
	if err := runtime.Validate(spec); err != nil {
		return err
	}
	f.mu.Lock()
	old, err := f.find(spec.ID)
	if err == nil && old.status.State == runtime.Running {
		err = runtime.StillRunning(spec.ID)
	}
	if err == nil {
		delete(f.containers, spec.ID)
	}
	f.mu.Unlock()
	if err != nil {
		return err
	}
	spec.ImageID = cmp.Or(old.image, spec.ImageID) // its name may stand for another one now
	err = f.Create(ctx, spec)
	f.mu.Lock()
	defer f.mu.Unlock()
	if err != nil {
		f.containers[spec.ID] = old
		return err
	}
	next := f.containers[spec.ID]
	next.root, next.status.CreatedAt = old.root, old.status.CreatedAt
	for a := range old.attached {
		if !a.over {
			a.c, next.attached[a] = next, struct{}{}
		}
	}
	return nil
}
