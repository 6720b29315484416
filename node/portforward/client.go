package portforward

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"
)

// Session is the client's side of a session. Its methods can be called concurrently.
type Session struct{ conn *http.ClientConn }

// NewSession starts a session on an upgraded connection, which the session then owns.
func NewSession(ctx context.Context, conn net.Conn) (*Session, error) {
	transport := &http.Transport{
		DialContext:        func(context.Context, string, string) (net.Conn, error) { return conn, nil },
		DisableCompression: true, MaxResponseHeaderBytes: 4 << 10,
	}
	transport.Protocols, transport.HTTP2 = settings(downloadWindow)
	client, err := transport.NewClientConn(ctx, "http", "container:80")
	if err != nil {
		conn.Close()
		return nil, fmt.Errorf("start a forwarding session: %w", err)
	}
	return &Session{client}, nil
}

// Close ends the session and resets its connections.
func (s *Session) Close() error { return s.conn.Close() }

// ErrSessionLost means that a session can open no more connections.
var ErrSessionLost = errors.New("lost the connection to the task")

// Connect connects to a port of the container. After an error, local is untouched, so the caller can try another
// session. Otherwise the caller must call relay, which copies data until both directions end, and closes local. relay
// returns an error if the connection was reset. The end of ctx resets the connection.
func (s *Session) Connect(ctx context.Context, local *net.TCPConn, port uint16) (relay func() error, err error) {
	body := &upload{conn: local, decided: make(chan struct{})}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, fmt.Sprintf("http://container/%d", port), body)
	if err != nil {
		return nil, err
	}
	resp, err := s.conn.RoundTrip(req)
	if err != nil {
		body.Close()
		return nil, fmt.Errorf("%w: %w", ErrSessionLost, err)
	}
	if resp.StatusCode != http.StatusOK {
		defer resp.Body.Close()
		defer body.Close()
		reason, err := io.ReadAll(io.LimitReader(resp.Body, 1<<10))
		return nil, errors.Join(errors.New(strings.TrimSpace(string(reason))), err)
	}
	return func() error {
		body.decide(true)
		defer resp.Body.Close()
		if err := receiveChunks(local, resp.Body); err != nil {
			Reset(local)
			return err
		}
		return local.Close()
	}, nil
}

// receiveChunks copies the application's data to local. It returns when the upload has also ended.
func receiveChunks(local *net.TCPConn, from io.Reader) error {
	for buffer := make([]byte, frameSize); ; {
		if _, err := io.ReadFull(from, buffer[:lengthSize]); err != nil {
			return err
		}
		length := int64(binary.BigEndian.Uint32(buffer))
		if length == 0 {
			break
		}
		// After a truncated chunk, reading the next length fails.
		if _, err := copyAll(local, io.LimitReader(from, length), buffer); err != nil {
			return err
		}
	}
	if err := local.CloseWrite(); err != nil {
		return err
	}
	_, err := io.Copy(io.Discard, from)
	return err
}

// upload is the request body. It reads nothing from the client until the node has connected to the application.
type upload struct {
	conn    *net.TCPConn
	once    sync.Once
	decided chan struct{}
	started bool
}

func (u *upload) decide(start bool) {
	u.once.Do(func() {
		u.started = start
		close(u.decided)
	})
}

func (u *upload) Read(p []byte) (int, error) {
	<-u.decided
	if !u.started {
		return 0, net.ErrClosed
	}
	return u.conn.Read(p)
}

// Close interrupts Read. It leaves the connection open for the download.
func (u *upload) Close() error {
	u.decide(false)
	if !u.started {
		return nil
	}
	return u.conn.SetReadDeadline(time.Now())
}
