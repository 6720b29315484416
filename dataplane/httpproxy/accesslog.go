package httpproxy

import (
	"bytes"
	"encoding/json"
	"io"
	"os"
	"sync"
	"time"
)

const (
	// logFileBytes is the size at which the access log is rotated.
	logFileBytes = 64 << 20
	// logBufferBytes limits the lines that wait for the disk. Further lines are dropped, so a slow disk never delays a
	// request.
	logBufferBytes = 4 << 20
	logFieldBytes  = 1024
	logDelay       = 100 * time.Millisecond
)

// logLine is one line of the access log. It has no query string, because queries often contain tokens.
type logLine struct {
	Time                                 time.Time
	Client, Method, Host, Path, Protocol string
	Status                               int
	Bytes                                int64
	Seconds                              float64
	Service, Task, UserAgent, Error      string `json:",omitempty"`
}

// accessLog appends lines to a file. It rotates by copying and truncating, because the proxy cannot open or rename
// files. A nil accessLog discards everything.
type accessLog struct {
	// writing guards the files.
	writing           sync.Mutex
	current, previous *os.File

	mu      sync.Mutex
	pending []byte
	dropped uint64
}

// SetAccessLog provides the files for Settings.AccessLog. Both must be open for reading and appending. Only the first
// call has an effect, and it reports whether it kept the files.
func (s *Server) SetAccessLog(current, previous *os.File) bool {
	return s.log.CompareAndSwap(nil, &accessLog{current: current, previous: previous})
}

func (l *accessLog) add(x *exchange) {
	if l == nil {
		return
	}
	clip := func(text string) string { return text[:min(len(text), logFieldBytes)] }
	r := x.request
	line := logLine{
		Time: x.began.UTC(), Client: x.client.String(), Method: clip(r.Method), Host: clip(r.Host), Path: clip(x.path),
		Protocol: r.Proto, Status: x.status, Bytes: x.written, Seconds: time.Since(x.began).Seconds(),
		UserAgent: clip(r.UserAgent()),
	}
	if x.spec != nil {
		line.Service = x.spec.Service
	}
	if u := x.upstream; u != nil {
		u.pool.mu.Lock()
		line.Task = u.spec.Task
		u.pool.mu.Unlock()
	}
	if x.failure != nil {
		line.Error = clip(x.failure.Error())
	}
	text, err := json.Marshal(line)
	l.mu.Lock()
	defer l.mu.Unlock()
	if err != nil || len(l.pending) >= logBufferBytes {
		l.dropped++
		return
	}
	if len(l.pending) == 0 {
		time.AfterFunc(logDelay, l.flush)
	}
	l.pending = append(append(l.pending, text...), '\n')
}

func (l *accessLog) flush() {
	if l == nil {
		return
	}
	l.writing.Lock()
	defer l.writing.Unlock()
	l.mu.Lock()
	lines := l.pending
	l.pending = nil
	l.mu.Unlock()
	err := l.rotateIfFull()
	if err == nil {
		_, err = l.current.Write(lines)
	}
	if err != nil {
		l.mu.Lock()
		l.dropped += uint64(bytes.Count(lines, []byte{'\n'}))
		l.mu.Unlock()
	}
}

func (l *accessLog) rotateIfFull() error {
	info, err := l.current.Stat()
	if err != nil || info.Size() < logFileBytes {
		return err
	}
	if err := l.previous.Truncate(0); err != nil {
		return err
	}
	if _, err := io.Copy(l.previous, io.NewSectionReader(l.current, 0, info.Size())); err != nil {
		return err
	}
	return l.current.Truncate(0)
}

func (l *accessLog) lost() uint64 {
	if l == nil {
		return 0
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.dropped
}
