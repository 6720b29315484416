package wire

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Conn is a hijacked connection: raw bytes both ways until both sides closed.
type Conn struct {
	net.Conn
	buffered io.Reader
	// inputBegun is set once something was read from the client, inputEnded once nothing more can be.
	inputBegun, inputEnded atomic.Bool
	client                 context.Context
	close                  context.CancelFunc
	outputBegun            sync.Once
}

// NewConn returns the connection that an HTTP server has handed out, with what the server had already read. The caller
// must close it.
func NewConn(conn net.Conn, read *bufio.Reader) *Conn {
	c := &Conn{Conn: conn, buffered: unread(read, conn)}
	c.inputBegun.Store(read.Buffered() > 0)
	c.client, c.close = context.WithCancel(context.Background())
	go c.watch(c.close)
	return c
}

// Client returns a context that ends about a second after the client has gone, and with Close.
func (c *Conn) Client() context.Context { return c.client }

// Read reads what the client sends, beginning with what the HTTP server had already read.
func (c *Conn) Read(p []byte) (int, error) {
	c.inputBegun.Store(true)
	n, err := c.buffered.Read(p)
	if err != nil {
		c.inputEnded.Store(true)
	}
	return n, err
}

// Write sends output. The first waits until the client has read the head of the answer: Docker's Python SDK reads the
// head through a buffer and the output past it, so it loses what has come along with the head.
func (c *Conn) Write(p []byte) (int, error) {
	c.outputBegun.Do(func() {
		end := time.Now().Add(headTimeout)
		for pause := 50 * time.Microsecond; untaken(c.Conn) && time.Now().Before(end); pause += pause / 2 {
			time.Sleep(pause)
		}
	})
	return c.Conn.Write(p)
}

// headTimeout is about how long output waits for a client that does not read the head.
const headTimeout = time.Second

// Close closes the connection.
func (c *Conn) Close() error {
	c.close()
	return c.Conn.Close()
}

// CloseWrite ends the server's side: the client sees the end of the output and may still send. A connection that
// cannot be half-closed is closed.
func (c *Conn) CloseWrite() error {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return c.Conn.Close()
}

// finishSilence is how long Finish waits for a client that neither sends nor closes its end.
const finishSilence = 10 * time.Second

// Finish ends the connection after the last output. If it were closed at once, everything that the client has sent and
// nobody has read would reset it, and the client would fail instead of reading the end. So Finish ends the server's
// side, and drops what the client sends until it closes its own. Nobody else may read the connection any more.
func (c *Conn) Finish() error {
	_ = c.CloseWrite() // fails if the client has gone
	for unwanted := make([]byte, 32<<10); ; {
		if err := c.SetReadDeadline(time.Now().Add(finishSilence)); err != nil {
			break
		}
		if _, err := c.Read(unwanted); err != nil {
			break
		}
	}
	return c.Close()
}

// Hijack takes the connection over for attach and exec. It answers 101 UPGRADED if the client asked for an upgrade,
// otherwise 200 with a raw body, as old clients expect. After a nil error the caller owns the connection and must
// close it.
func Hijack(w http.ResponseWriter, r *http.Request, tty bool) (*Conn, error) {
	conn, err := TakeOver(w)
	if err != nil {
		return nil, err
	}
	if _, err := io.WriteString(conn.Conn, hijackHead(r, tty)); err != nil {
		conn.Close()
		return nil, fmt.Errorf("send the upgrade response for %s: %w", r.URL.Path, err)
	}
	return conn, nil
}

// TakeOver takes the connection over without an answer. After a nil error the caller owns the connection, and must
// answer and close it.
func TakeOver(w http.ResponseWriter) (*Conn, error) {
	conn, buf, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return nil, fmt.Errorf("hijack the client connection: %w", err)
	}
	return NewConn(conn, buf.Reader), nil
}

func hijackHead(r *http.Request, tty bool) string {
	if !strings.EqualFold(r.Header.Get("Upgrade"), "tcp") {
		return "HTTP/1.1 200 OK\r\nContent-Type: " + RawStream + "\r\n\r\n"
	}
	return "HTTP/1.1 101 UPGRADED\r\nContent-Type: " + StreamType(VersionOf(r), tty) +
		"\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n"
}

// unread returns a reader for the bytes that buf holds, followed by those of conn.
func unread(buf *bufio.Reader, conn net.Conn) io.Reader {
	if n := buf.Buffered(); n > 0 {
		if held, err := buf.Peek(n); err == nil {
			return io.MultiReader(strings.NewReader(string(held)), conn)
		}
	}
	return conn
}

const (
	// hangUpPause is the time between two looks at a client's socket.
	hangUpPause = time.Second / 4
	// hangUpLooks is how often a client must be found gone after all that it has sent was read. What was read has
	// been passed on by then.
	hangUpLooks = 2
	// unreadLooks is the same for a client whose input is not read to its end, maybe because a program is busy.
	unreadLooks = 120
)

// watch ends the connection's context when the client has gone. Reading does not show that: docker exec closes its
// sending side at once and goes on to read, so the end of the input says nothing.
func (c *Conn) watch(end context.CancelFunc) {
	ticker := time.NewTicker(hangUpPause)
	defer ticker.Stop()
	for looks := 0; ; {
		select {
		case <-c.client.Done():
			return
		case <-ticker.C:
		}
		gone, unread := hungUp(c.Conn)
		if !gone {
			continue
		}
		allRead := c.inputEnded.Load() || !c.inputBegun.Load() && unread == 0
		if looks++; looks >= unreadLooks || looks >= hangUpLooks && allRead {
			end()
			return
		}
	}
}

// hungUp reports whether the other end of a socket was closed altogether, and not only for sending, and how many bytes
// from there nobody has read. Of a TCP connection it shows once the other end has sent a reset.
func hungUp(conn net.Conn) (gone bool, unread int) {
	withSocket(conn, func(fd int) {
		state := []unix.PollFd{{Fd: int32(fd)}}
		n, err := unix.Poll(state, 0)
		gone = err == nil && n > 0 && state[0].Revents&(unix.POLLHUP|unix.POLLERR) != 0
		unread, _ = unix.IoctlGetInt(fd, unix.TIOCINQ) // fails only for what is no socket
	})
	return gone, unread
}

// untaken reports whether the other end of a Unix socket has yet to read what was sent. TCP does not tell that.
func untaken(conn net.Conn) bool {
	queued := 0
	if conn.LocalAddr().Network() == "unix" {
		withSocket(conn, func(fd int) { queued, _ = unix.IoctlGetInt(fd, unix.TIOCOUTQ) }) // every socket answers
	}
	return queued > 0
}

// withSocket calls use unless the connection has no socket, or is closed.
func withSocket(conn net.Conn, use func(fd int)) {
	if socket, ok := Socket(conn).(syscall.Conn); ok {
		if raw, err := socket.SyscallConn(); err == nil {
			_ = raw.Control(func(fd uintptr) { use(int(fd)) }) // fails if this end is closed
		}
	}
}

// Socket returns the connection on which TLS and other layers stand.
func Socket(conn net.Conn) net.Conn {
	for {
		above, ok := conn.(interface{ NetConn() net.Conn })
		if !ok {
			return conn
		}
		conn = above.NetConn()
	}
}
