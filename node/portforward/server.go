package portforward

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strconv"
	"strings"
	"time"
)

// drainTimeout is how long open connections can deliver their remaining data after the container has stopped.
const drainTimeout = time.Second

// nodeConnectionsMax limits the connections of all sessions. Each can occupy a thread and buffer uploadWindow bytes.
const nodeConnectionsMax = 512

// connections has an entry for each connection.
var connections = make(chan struct{}, nodeConnectionsMax)

// Dialer connects to a port of the session's container. The user sees the text of its error.
type Dialer func(ctx context.Context, port uint16) (*net.TCPConn, error)

// Serve serves a session on conn until the client disconnects, or until shortly after ctx ends. It closes conn.
func Serve(ctx context.Context, conn net.Conn, dial Dialer) {
	defer conn.Close()
	ctx, disconnected := context.WithCancel(ctx)
	defer disconnected()
	server := &http.Server{
		Handler: dial, ReadHeaderTimeout: pingTimeout, MaxHeaderBytes: 4 << 10,
		ErrorLog: slog.NewLogLogger(slog.DiscardHandler, slog.LevelDebug), // clients could flood the daemon's log
		ConnState: func(_ net.Conn, state http.ConnState) {
			if state == http.StateClosed {
				disconnected()
			}
		},
	}
	server.Protocols, server.HTTP2 = settings(uploadWindow)
	_ = server.Serve(&listener{conn: conn, done: ctx.Done()}) // always net.ErrClosed
	drain, cancel := context.WithTimeout(context.Background(), drainTimeout)
	defer cancel()
	_ = server.Shutdown(drain) // closing conn resets the connections that remain
}

// listener accepts one existing connection, and fails when done is closed.
type listener struct {
	conn     net.Conn
	accepted bool
	done     <-chan struct{}
}

func (l *listener) Accept() (net.Conn, error) {
	if l.accepted {
		<-l.done
		return nil, net.ErrClosed
	}
	l.accepted = true
	return l.conn, nil
}

func (l *listener) Addr() net.Addr { return l.conn.LocalAddr() }
func (l *listener) Close() error   { return nil }

// ServeHTTP relays one connection.
func (dial Dialer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	port, err := strconv.ParseUint(strings.TrimPrefix(r.URL.Path, "/"), 10, 16)
	if err != nil || port == 0 {
		http.Error(w, "invalid port: use a number from 1 to 65535", http.StatusBadRequest)
		return
	}
	select {
	case connections <- struct{}{}:
		defer func() { <-connections }()
	default:
		http.Error(w, "the node has reached its limit of "+strconv.Itoa(nodeConnectionsMax)+
			" forwarded connections: close some connections", http.StatusServiceUnavailable)
		return
	}
	target, err := dial(r.Context(), uint16(port))
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadGateway)
		return
	}
	defer target.Close()
	stop := context.AfterFunc(r.Context(), func() { Reset(target) })
	defer stop()
	uploaded := make(chan error, 1)
	go func() {
		_, err := copyAll(target, r.Body, make([]byte, frameSize))
		if err == nil {
			err = target.CloseWrite()
		}
		uploaded <- err
	}()
	// A failed upload does not interrupt the download, because the application may have replied before it closed.
	if sendChunks(w, target) != nil || <-uploaded != nil {
		Reset(target)
		panic(http.ErrAbortHandler) // resets the stream
	}
}

// copyAll is io.CopyBuffer without the ReadFrom method of sockets, which would ignore the buffer.
func copyAll(to io.Writer, from io.Reader, buffer []byte) (int64, error) {
	return io.CopyBuffer(struct{ io.Writer }{to}, from, buffer)
}

// sendChunks sends the response header, and then the application's data up to its half-close.
func sendChunks(w http.ResponseWriter, target *net.TCPConn) error {
	flush := http.NewResponseController(w).Flush
	if err := flush(); err != nil {
		return err
	}
	for chunk := make([]byte, frameSize); ; {
		n, err := target.Read(chunk[lengthSize:])
		if err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		binary.BigEndian.PutUint32(chunk, uint32(n))
		if _, err := w.Write(chunk[:lengthSize+n]); err != nil {
			return err
		}
		if err := flush(); err != nil || n == 0 {
			return err
		}
	}
}
