package builder

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"sync"
	"syscall"
	"time"

	"shoal/control/api"
	"shoal/node/builder/protocol"
)

const (
	// maxClients bounds the requests that the program has at a time. A build with buildx has about four.
	maxClients = 512
	// timeout is how long the program may take to start, and to end, before it is killed.
	timeout = time.Minute
)

// process is one run of the program. The builder's lock guards the fields that change.
type process struct {
	cmd   *exec.Cmd
	input *os.File
	// ready is closed when the program listens. ended is closed when it has ended, and err then says how.
	ready, ended chan struct{}
	err          error

	clients int
	// idleUntil is when the last build has been over for Config.Idle. It is zero if nobody has built.
	idleUntil time.Time
	stopping  bool
}

// acquire returns once the program listens, which then runs until release is called. After a client that builds it
// goes on for Config.Idle, since builds come in series. Programs that watch docker system df do not keep it running.
func (b *Builder) acquire(ctx context.Context, builds bool) (release func(), err error) {
	p, err := b.join(ctx, builds)
	if err != nil {
		return nil, err
	}
	release = func() { b.leave(p, builds) }
	select {
	case <-p.ready:
		return release, nil
	case <-p.ended:
		err = api.Errorf(api.Unavailable, "%s did not start: %w", ProgramName, p.err)
	case <-ctx.Done():
		err = ctx.Err()
	}
	release()
	return nil, err
}

// join counts a client of the process, which it starts if there is none. It waits for one that is ending, because that
// still has the cache's files open.
func (b *Builder) join(ctx context.Context, builds bool) (_ *process, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for b.process != nil && b.process.stopping && ctx.Err() == nil {
		ended := b.process.ended
		b.mu.Unlock()
		select {
		case <-ended:
		case <-ctx.Done():
		}
		b.mu.Lock()
	}
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if b.process == nil {
		if b.process, err = b.start(); err != nil {
			return nil, fmt.Errorf("start %s: %w", b.cfg.Program, err)
		}
	}
	p := b.process
	if p.clients >= maxClients {
		return nil, api.Errorf(api.Unavailable, "too many connections to the builder (%d): wait for some builds to "+
			"finish", maxClients)
	}
	if p.clients++; builds {
		p.idleUntil = time.Now().Add(b.cfg.Idle)
	}
	return p, nil
}

func (b *Builder) leave(p *process, built bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if p.clients--; built {
		p.idleUntil = time.Now().Add(b.cfg.Idle)
	}
	if p.clients == 0 {
		time.AfterFunc(time.Until(p.idleUntil), func() { b.stopIfIdle(p) })
	}
}

func (b *Builder) stopIfIdle(p *process) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if p.clients > 0 || p.stopping || time.Now().Before(p.idleUntil) {
		return // a later client has set a timer of its own, or will
	}
	p.stopping = true
	_ = p.input.Close() // fails if the program has ended
	go p.killUnless(p.ended)
}

// killUnless kills the program if it has neither ended nor done what is expected in time.
func (p *process) killUnless(expected <-chan struct{}) {
	select {
	case <-expected:
	case <-p.ended:
	case <-time.After(timeout):
		_ = p.cmd.Process.Kill() // fails if it has just ended
	}
}

// start starts the program, and what answers its questions. The caller has the lock.
func (b *Builder) start() (*process, error) {
	for _, dir := range []string{b.cfg.Start.StateDir, b.cfg.Start.ExecDir} {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return nil, err
		}
	}
	node, err := b.serveNode()
	if err != nil {
		return nil, err
	}
	p := &process{cmd: exec.Command(b.cfg.Program), ready: make(chan struct{}), ended: make(chan struct{})}
	complaints := &complaints{log: b.cfg.Logger}
	p.cmd.Stdout, p.cmd.Stderr, p.cmd.WaitDelay = &readiness{ready: p.ready}, complaints, time.Second
	p.cmd.Dir = "/"
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // Ctrl-C in a terminal is for shoald alone
	theirs, input, err := os.Pipe()
	if err != nil {
		return nil, errors.Join(err, node.Close())
	}
	defer theirs.Close()
	p.cmd.Stdin, p.input = theirs, input
	if err := p.cmd.Start(); err != nil {
		return nil, errors.Join(err, input.Close(), node.Close())
	}
	_ = json.NewEncoder(input).Encode(b.cfg.Start) // fails if the program has ended, which Wait reports
	b.cfg.Logger.Debug("builder started", "pid", p.cmd.Process.Pid)
	go p.killUnless(p.ready)
	go func() {
		defer input.Close()
		err := p.cmd.Wait()
		b.finish(p, errors.Join(err, node.Close()), complaints.last)
	}()
	return p, nil
}

// finish notes that the program has ended. last is the last line that it has complained with.
func (b *Builder) finish(p *process, err error, last string) {
	b.mu.Lock()
	b.process, p.err = nil, fmt.Errorf("%s (%s)", last, p.cmd.ProcessState)
	built := !p.idleUntil.IsZero()
	b.mu.Unlock()
	close(p.ended)
	if err == nil {
		return
	}
	b.cfg.Logger.Warn("builder failed", "error", err)
	select {
	case <-p.ready:
	default:
		return
	}
	// RUN steps outlive a program that is killed, and the next one ends them when it starts.
	if built {
		if release, err := b.acquire(context.Background(), false); err == nil {
			release()
		}
	}
}

// readiness is the program's standard output, on which it writes nothing but protocol.Ready.
type readiness struct {
	ready chan struct{}
	once  sync.Once
}

func (r *readiness) Write(p []byte) (int, error) {
	if string(p) == protocol.Ready {
		r.once.Do(func() { close(r.ready) })
	}
	return len(p), nil
}

const (
	// maxLine bounds a message of the program, in bytes, and maxLines how many of one process are logged.
	maxLine  = 2000
	maxLines = 200
)

// complaints is the program's standard error. It logs each line.
type complaints struct {
	log   *slog.Logger
	line  []byte
	last  string
	lines int
}

func (c *complaints) Write(p []byte) (int, error) {
	for part := range bytes.Lines(p) {
		text, complete := bytes.CutSuffix(part, []byte("\n"))
		c.line = append(c.line, text[:min(len(text), maxLine-len(c.line))]...)
		if !complete || len(c.line) == 0 {
			continue
		}
		c.last, c.line = string(c.line), c.line[:0]
		if c.lines++; c.lines <= maxLines {
			c.log.Warn("builder output", "message", c.last)
		}
	}
	return len(p), nil
}
