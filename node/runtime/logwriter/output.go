package logwriter

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"shoal/node/runtime/logfile"
)

// endTime is how long the writer goes on sending what a container has left at its end.
const endTime = 5 * time.Second

// defaultBuffer is the same as logopts.DefaultBuffer, in bytes.
const defaultBuffer = 1e6

// Drivers provides Docker's log drivers.
type Drivers interface {
	// Attributes returns the attributes that the options of the target's driver add to each line in the files.
	Attributes(logfile.Target) (map[string]string, error)
	// Forwarder returns a forwarder to the target's driver. It passes messages about its failures to report.
	Forwarder(t logfile.Target, report func(logfile.Entry)) Forwarder
}

// Forwarder sends entries to another system.
type Forwarder interface {
	// Send sends one entry, and waits while the destination is unreachable.
	Send(logfile.Entry)
	// StopWaiting is called when the container has exited, concurrently with Send.
	StopWaiting()
	// Close is called after the last Send.
	Close()
}

// Output is where a container's output goes.
type Output struct {
	// write is safe for concurrent use.
	write func(logfile.Entry) error
	// attributes are noted with each line.
	attributes map[string]string
	tap        *logfile.Tap
	files      *logfile.Writer // nil if nothing is kept
	followers  []*follower     // in the order in which the output passes them
}

// Open opens the files of the target and begins to send what they get to the target's log driver. See Main for drivers.
func Open(t logfile.Target, drivers Drivers) (_ *Output, err error) {
	if drivers != nil { // during an upgrade, the target can come from an older daemon that sets no attributes
		if t.Attributes, err = drivers.Attributes(t); err != nil { // the managers refuse such options
			return nil, err
		}
	} else if t.Limits.Forwards() {
		return nil, fmt.Errorf("this program does not contain the log driver %s", t.Limits.Driver.Name)
	}
	files, err := t.Open()
	if err != nil {
		return nil, err
	}
	out := &Output{files: files, write: files.Write, attributes: t.Attributes}
	if t.Limits.Forwards() {
		if err := out.forward(t, drivers); err != nil {
			return nil, errors.Join(err, files.Close())
		}
	}
	if t.Limits.Buffer > 0 && files != nil {
		buffer, write := &queue{max: t.Limits.Buffer}, out.write
		out.follow(buffer, buffer.write, func(e logfile.Entry) { _ = write(e) }, nil) // nobody waits for the result
	}
	out.tap, _ = logfile.OpenTap(t.Path) // on an error no client can attach, but the container still runs
	return out, nil
}

// add adds an entry. If the files are its only destination, the entry is batched with others until flush is called.
func (o *Output) add(text []byte, stream string) error {
	now := time.Now().UTC()
	if len(o.followers) == 0 {
		return o.files.Add(text, stream, now)
	}
	return o.write(logfile.Entry{Log: string(text), Stream: stream, Attrs: o.attributes, Time: now})
}

// flush writes the entries that add has batched.
func (o *Output) flush() error {
	if len(o.followers) > 0 {
		return nil // nothing is batched, and the non-blocking mode must not wait for the files
	}
	return o.files.Flush()
}

// forward has the target's log driver take the output out of the node's files. They hold what a destination that is
// away or slow has not taken yet. If nothing is kept, a buffer in memory does.
func (o *Output) forward(t logfile.Target, drivers Drivers) error {
	f := drivers.Forwarder(t, func(e logfile.Entry) { _ = o.files.Write(e) }) // there is no other place to report to
	if o.files == nil {
		buffer := &queue{max: cmp.Or(t.Limits.Buffer, defaultBuffer)}
		o.follow(buffer, buffer.write, f.Send, f)
		return nil
	}
	reader := logfile.NewReader(t.Path)
	if err := reader.Tail(0); err != nil { // an earlier run of the container has sent the rest
		return err
	}
	o.follow(reader, o.write, f.Send, f)
	return nil
}

// follow has pass get the entries that come out of a source. write puts them in. forwarder may be nil.
func (o *Output) follow(from source, write func(logfile.Entry) error, pass func(logfile.Entry), forwarder Forwarder) {
	f := &follower{from: from, pass: pass, forwarder: forwarder, more: make(chan struct{}, 1),
		ended: make(chan struct{}), done: make(chan struct{})}
	o.write = func(e logfile.Entry) error {
		defer f.wake()
		return write(e)
	}
	o.followers = append([]*follower{f}, o.followers...)
	go f.run()
}

// Close writes and sends what is left, and ends the connections.
func (o *Output) Close() error {
	ctx, cancel := context.WithTimeout(context.Background(), endTime)
	defer cancel()
	for _, f := range o.followers {
		f.end(ctx)
	}
	return errors.Join(o.files.Close(), o.tap.Close())
}

// source returns entries in their order, and io.EOF while there is none.
type source interface {
	Next() (logfile.Entry, error)
}

// follower passes entries on at its own pace.
type follower struct {
	from      source
	pass      func(logfile.Entry)
	forwarder Forwarder // nil if the entries stay on the node

	more  chan struct{} // has a value when there may be new entries
	ended chan struct{} // closed when there will be no more
	done  chan struct{} // closed once all are passed on
}

func (f *follower) wake() {
	select {
	case f.more <- struct{}{}:
	default:
	}
}

func (f *follower) run() {
	defer close(f.done)
	for last := false; ; {
		e, err := f.from.Next()
		switch {
		case err == nil:
			f.pass(e)
		case last:
			if f.forwarder != nil {
				f.forwarder.Close()
			}
			return
		default:
			select {
			case <-f.more:
			case <-f.ended:
				last = true
			}
		}
	}
}

// end waits until everything is passed on, or until ctx ends.
func (f *follower) end(ctx context.Context) {
	close(f.ended)
	if f.forwarder != nil {
		f.forwarder.StopWaiting()
	}
	select {
	case <-f.done:
	case <-ctx.Done():
	}
}
