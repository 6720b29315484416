// Package logwriter implements the process that receives the output of one container. The process writes the output to
// the node's log files, to attached clients, and to the destination of a Docker log driver. It outlives the daemon, so
// a daemon failure cannot block the container's output. Only the disk and attached clients can block the output. The
// destination of a log driver never does.
//
// The package does not import the log drivers, so that the program shoal-log stays small.
package logwriter

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/containerd/containerd/v2/core/runtime/v2/logging"

	"shoal/node/runtime/logfile"
)

// The command line of a log writer.
const (
	// Command is followed by the argument of Main.
	Command = "log-writer"
	// ProtocolCommand makes shoal-log print Protocol.
	ProtocolCommand = "protocol"
	// Protocol is the version of the interface between shoald and shoal-log: the target, the log files and the tap.
	// Change it when shoald needs something that an older shoal-log does not do. The writers of running containers are
	// never replaced, so shoald must still read the files and taps of all earlier versions.
	Protocol = "1"
)

const (
	// maxText bounds the text of one entry, in bytes. Docker has the same bound.
	maxText = 16 << 10
	// drainTime is how long the writer continues to read after it was told to stop.
	drainTime = 5 * time.Second
)

// Main runs the log writer of one container; argument is Target.Argument. The container's shim starts it, with the
// pipes of the container's output. It exits the process once both pipes are closed. drivers may be nil if the target
// does not forward the output.
func Main(argument string, drivers Drivers) {
	logging.Run(func(ctx context.Context, config *logging.Config, ready func() error) error {
		target, err := logfile.ParseTarget(argument)
		if err != nil {
			return errors.Join(err, ready(), drain(config))
		}
		out, err := Open(target, drivers)
		if err != nil {
			// If the log cannot be written, the container still runs. Its output is read and dropped, so that the
			// container neither blocks nor dies of a broken pipe.
			return errors.Join(err, ready(), drain(config))
		}
		if err := ready(); err != nil {
			return fmt.Errorf("tell the shim that the log is ready: %w", err)
		}
		return copyBoth(ctx, out, config)
	})
}

func copyBoth(ctx context.Context, out *Output, config *logging.Config) error {
	done := make(chan error, 2)
	go func() { done <- out.Copy(logfile.Stdout, config.Stdout) }()
	go func() { done <- out.Copy(logfile.Stderr, config.Stderr) }()
	var (
		errs []error
		told = ctx.Done()
		late <-chan time.Time
	)
	for len(errs) < 2 {
		select {
		case err := <-done:
			errs = append(errs, err)
		case <-told:
			// The shim closes its ends of the pipes before it tells the writer to stop, so the rest of the output is
			// bounded.
			told, late = nil, time.After(drainTime)
		case <-late:
			return errors.Join(append(errs, fmt.Errorf("stdout or stderr was still open %v after the container exited",
				drainTime), out.Close())...)
		}
	}
	return errors.Join(append(errs, out.Close())...)
}

// names are the streams' names in the log.
var names = map[byte]string{logfile.Stdout: "stdout", logfile.Stderr: "stderr"}

// Copy reads r until its end. It sends the output to the tap at once, and writes it to the log, one entry per line.
// If that fails, it continues to read and returns the first error at the end.
func (o *Output) Copy(stream byte, r io.Reader) error {
	lines := &lines{out: o, stream: names[stream]}
	piece := make([]byte, logfile.MaxFrame)
	for {
		n, err := r.Read(piece)
		if n > 0 {
			o.tap.Send(stream, piece[:n])
			lines.add(piece[:n])
		}
		if err != nil {
			lines.emit()
		}
		lines.note(o.flush()) // the next read may block
		if err == nil {
			continue
		}
		if errors.Is(err, io.EOF) {
			return lines.failed
		}
		return errors.Join(lines.failed, fmt.Errorf("read %s: %w", names[stream], err))
	}
}

// lines splits output into log entries.
type lines struct {
	out     *Output
	stream  string
	partial []byte // the beginning of an incomplete line
	failed  error  // the first error of out
}

func (l *lines) add(p []byte) {
	for len(p) > 0 {
		n := min(len(p), maxText-len(l.partial))
		if end := bytes.IndexByte(p[:n], '\n'); end >= 0 {
			n = end + 1
		}
		l.partial = append(l.partial, p[:n]...)
		p = p[n:]
		switch {
		case l.partial[len(l.partial)-1] == '\n':
			l.emit()
		case len(l.partial) == maxText:
			whole := wholeCharacters(l.partial)
			l.note(l.out.add(l.partial[:whole], l.stream))
			l.partial = append(l.partial[:0], l.partial[whole:]...)
		}
	}
}

// wholeCharacters returns the length of text without an incomplete UTF-8 sequence at its end. JSON cannot store a part
// of a character.
func wholeCharacters(text []byte) int {
	for i := max(len(text)-utf8.UTFMax+1, 0); i < len(text); i++ {
		if !utf8.FullRune(text[i:]) {
			return i
		}
	}
	return len(text)
}

// emit makes an entry of the collected text.
func (l *lines) emit() {
	if len(l.partial) > 0 {
		l.note(l.out.add(l.partial, l.stream))
		l.partial = l.partial[:0]
	}
}

func (l *lines) note(err error) {
	if l.failed == nil {
		l.failed = err
	}
}

func drain(config *logging.Config) error {
	var both sync.WaitGroup
	errs := make([]error, 2)
	for i, r := range []io.Reader{config.Stdout, config.Stderr} {
		both.Go(func() { _, errs[i] = io.Copy(io.Discard, r) })
	}
	both.Wait()
	return errors.Join(errs...)
}
