package logfile

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"
)

// The streams of a frame. A listener gets Hello once, at the beginning: from then on it gets all output.
const (
	Hello byte = iota
	Stdout
	Stderr
)

// frameHead is the size of a frame's header in bytes: the stream, and the length of the payload in big endian.
const frameHead = 5

// MaxFrame bounds the payload of a frame, in bytes.
const MaxFrame = 32 << 10

// socketPath returns the path of the socket at which the writer of that log accepts listeners.
func socketPath(path string) string { return path + ".sock" }

// Tap sends a container's output to all connected listeners. A listener that does not read blocks the container, as a
// pipe would. A listener that has disconnected does not.
type Tap struct {
	listener net.Listener
	path     string

	// sending is held while frames are written, which may take long; it guards buf. mu guards conns and closed. Whoever
	// needs both locks sending first.
	sending sync.Mutex
	buf     []byte
	mu      sync.Mutex
	conns   map[net.Conn]struct{}
	closed  bool
}

// closeTimeout is how long Close waits for listeners to take the output that is being sent.
const closeTimeout = time.Second

// OpenTap listens at socketPath of the log.
func OpenTap(path string) (*Tap, error) {
	at := socketPath(path)
	if err := os.Remove(at); err != nil && !os.IsNotExist(err) {
		return nil, fmt.Errorf("remove the socket of the previous log writer: %w", err)
	}
	t := &Tap{path: at, conns: map[net.Conn]struct{}{}}
	err := withShortPath(at, func(short string) (err error) {
		t.listener, err = net.Listen("unix", short)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("listen at %s: %w", at, err)
	}
	t.listener.(*net.UnixListener).SetUnlinkOnClose(false) // the name from withShortPath is not valid any more by then
	go t.accept()
	return t, nil
}

// withShortPath calls use with a short name for path, because a unix socket's address has room for about 100 bytes
// only.
func withShortPath(path string, use func(short string) error) error {
	dir, err := os.Open(filepath.Dir(path))
	if err != nil {
		return err
	}
	defer dir.Close()
	return use(fmt.Sprintf("/proc/self/fd/%d/%s", dir.Fd(), filepath.Base(path)))
}

func (t *Tap) accept() {
	for {
		conn, err := t.listener.Accept()
		if err != nil {
			return // closed
		}
		t.sending.Lock()
		err = t.write(conn, Hello, nil)
		t.mu.Lock()
		if t.closed || err != nil {
			conn.Close()
		} else {
			t.conns[conn] = struct{}{}
		}
		t.mu.Unlock()
		t.sending.Unlock()
	}
}

// Send sends at most MaxFrame bytes of output to all listeners. On a nil Tap it does nothing.
func (t *Tap) Send(stream byte, p []byte) {
	if t == nil {
		return
	}
	t.sending.Lock()
	defer t.sending.Unlock()
	t.mu.Lock()
	conns := slices.Collect(maps.Keys(t.conns))
	t.mu.Unlock()
	for _, conn := range conns {
		if err := t.write(conn, stream, p); err != nil {
			t.mu.Lock()
			delete(t.conns, conn)
			t.mu.Unlock()
			conn.Close()
		}
	}
}

// write is called with sending held.
func (t *Tap) write(conn net.Conn, stream byte, p []byte) error {
	t.buf = append(t.buf[:0], stream, 0, 0, 0, 0)
	binary.BigEndian.PutUint32(t.buf[1:frameHead], uint32(len(p)))
	t.buf = append(t.buf, p...)
	_, err := conn.Write(t.buf)
	return err
}

// Close disconnects all listeners, which is how they learn that there will be no more output.
func (t *Tap) Close() error {
	if t == nil {
		return nil
	}
	errs := []error{t.listener.Close()}
	t.mu.Lock()
	t.closed = true
	for conn := range t.conns {
		errs = append(errs, conn.SetWriteDeadline(time.Now().Add(closeTimeout)))
	}
	t.mu.Unlock()
	t.sending.Lock()
	defer t.sending.Unlock()
	t.mu.Lock()
	defer t.mu.Unlock()
	for conn := range t.conns {
		errs = append(errs, conn.Close())
	}
	if err := os.Remove(t.path); err != nil && !os.IsNotExist(err) {
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// Listener receives a container's output.
type Listener struct{ conn net.Conn }

// Listen connects to the writer of the log at path. The listener gets every byte that the container writes after
// Listen has returned.
func Listen(path string) (*Listener, error) {
	l := &Listener{}
	err := withShortPath(socketPath(path), func(short string) (err error) {
		l.conn, err = net.Dial("unix", short)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("connect to the log writer of %s: %w", path, err)
	}
	if stream, _, err := l.Next(); err != nil || stream != Hello {
		return nil, errors.Join(fmt.Errorf("the log writer of %s is not responding: %w", path, err), l.conn.Close())
	}
	return l, nil
}

// Next waits for output. It returns io.EOF after the last output.
func (l *Listener) Next() (stream byte, p []byte, err error) {
	var head [frameHead]byte
	if _, err := io.ReadFull(l.conn, head[:]); err != nil {
		return 0, nil, err
	}
	n := binary.BigEndian.Uint32(head[1:])
	if n > MaxFrame || head[0] > Stderr {
		return 0, nil, fmt.Errorf("invalid frame: %d bytes for stream %d", n, head[0])
	}
	p = make([]byte, n)
	if _, err = io.ReadFull(l.conn, p); errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF // the header announced more
	}
	return head[0], p, err
}

// Close stops listening.
func (l *Listener) Close() error { return l.conn.Close() }

// AwaitWriter returns when the log at path has no writer, or after timeout. A writer ends a moment after its
// container, and only then writes a last line that has no newline.
func AwaitWriter(path string, timeout time.Duration) {
	_ = withShortPath(socketPath(path), func(short string) error { // it fails if the writer has gone
		conn, err := net.DialTimeout("unix", short, timeout)
		if err != nil {
			return err
		}
		err = conn.SetReadDeadline(time.Now().Add(timeout))
		if err == nil {
			_, err = io.Copy(io.Discard, conn)
		}
		return errors.Join(err, conn.Close())
	})
}
