package containerd

import (
	"io"
	"sync"
	"time"

	"github.com/containerd/containerd/v2/pkg/cio"

	"shoal/node/runtime"
)

// outputPiece is the most that a client gets at a time, in bytes.
const outputPiece = 32 << 10

// outputTimeout is how long a client waits for the rest of a program's output after the program has exited. A child
// process that it left behind may keep the streams open for ever.
const outputTimeout = time.Second

func newProgram(r *Runtime, process execProcess, streams *cio.DirectIO) *program {
	p := &program{
		r: r, process: process, streams: streams,
		output: make(chan output), left: make(chan struct{}), exited: make(chan struct{}),
	}
	p.leave = sync.OnceFunc(func() { close(p.left) })
	return p
}

func (p *program) closeStreams() error {
	p.streams.Cancel()
	return p.streams.Close()
}

// follow reads the program's output and waits for its end. It returns at once. A program that its client has left can
// still write.
func (p *program) follow() {
	var readers sync.WaitGroup
	readers.Go(func() { p.read(runtime.Stdout, p.streams.Stdout) })
	if p.streams.Stderr != nil {
		readers.Go(func() { p.read(runtime.Stderr, p.streams.Stderr) })
	}
	read := make(chan struct{})
	go func() {
		readers.Wait()
		close(read)
	}()
	p.r.watchers.Go(func() {
		p.code, p.err = p.r.awaitProcess(p.process)
		if p.err == nil {
			p.awaitOutput(read)
		}
		if err := p.closeStreams(); err != nil && p.r.ctx.Err() == nil {
			p.r.log.Warn("failed to close the streams of an exec process",
				"container", p.process.container, "error", err)
		}
		p.leaveIfStuck(read)
		if p.err == nil { // or else the next daemon puts it away
			p.r.release(p.r.ctx, p.process)
		}
		close(p.exited)
		close(p.output)
	})
}

// awaitOutput waits until the output of an exited program has been read. It gives up when the runtime is closed, and
// after outputTimeout unless it is the client that is slow.
func (p *program) awaitOutput(read <-chan struct{}) {
	timer := time.NewTicker(outputTimeout)
	defer timer.Stop()
	for {
		select {
		case <-read:
			return
		case <-p.r.ctx.Done():
			return
		case <-timer.C:
		}
		if p.giving.Load() == 0 {
			return
		}
	}
}

// leaveIfStuck returns once no reader is left. The streams are closed, so a reader can only wait for the client.
func (p *program) leaveIfStuck(read <-chan struct{}) {
	select {
	case <-read:
	case <-p.r.ctx.Done():
		p.leave()
		<-read
	}
}

// read copies one stream to the client, and drops it once the client has left.
func (p *program) read(stream runtime.OutputStream, from io.Reader) {
	for {
		text := make([]byte, outputPiece)
		n, err := from.Read(text)
		if n > 0 {
			p.giving.Add(1)
			select {
			case p.output <- output{stream, text[:n]}:
			case <-p.left:
			}
			p.giving.Add(-1)
		}
		if err != nil {
			return
		}
	}
}
