package rpc

import (
	"errors"
	"net"
	"net/http"
	"sync"
)

// ConnServer is an HTTP server for connections that were accepted elsewhere and have finished their TLS handshake.
type ConnServer struct {
	server *http.Server
	queue  *connQueue
	done   sync.WaitGroup
}

// NewConnServer starts the server. At most backlog connections wait to be accepted; addr is where they come from.
func NewConnServer(server *http.Server, addr net.Addr, backlog int) *ConnServer {
	s := &ConnServer{server: server, queue: newConnQueue(addr, backlog)}
	onState := server.ConnState
	server.ConnState = func(conn net.Conn, state http.ConnState) {
		if state == http.StateNew && s.queue.closed() {
			conn.Close() // it was accepted while Close was running, which has not seen it
		}
		if onState != nil {
			onState(conn, state)
		}
	}
	s.done.Go(func() { server.Serve(s.queue) }) // ends when Close closes the queue
	return s
}

// ServeConn serves a connection. After an error the caller still owns it.
func (s *ConnServer) ServeConn(conn net.Conn) error { return s.queue.put(conn) }

// Close ends every connection. It does not wait for handlers.
func (s *ConnServer) Close() error {
	s.queue.Close()
	err := s.server.Close()
	s.done.Wait()
	return err
}

// connQueue is a net.Listener that returns connections accepted elsewhere.
type connQueue struct {
	addr  net.Addr
	conns chan net.Conn
	done  chan struct{}
	once  sync.Once
}

func newConnQueue(addr net.Addr, backlog int) *connQueue {
	return &connQueue{addr: addr, conns: make(chan net.Conn, backlog), done: make(chan struct{})}
}

// put adds a connection to the queue. After an error, the caller still owns it.
func (q *connQueue) put(conn net.Conn) error {
	if q.closed() {
		return net.ErrClosed
	}
	select {
	case q.conns <- conn:
		q.dropIfClosed()
		return nil
	default:
		return errors.New("too many connections are waiting to be accepted")
	}
}

// Accept returns the next connection, net.ErrClosed after Close.
func (q *connQueue) Accept() (net.Conn, error) {
	select {
	case <-q.done:
		return nil, net.ErrClosed
	case conn := <-q.conns:
		return conn, nil
	}
}

// Close ends Accept and closes the connections that are left in the queue.
func (q *connQueue) Close() error {
	q.once.Do(func() { close(q.done) })
	q.dropIfClosed()
	return nil
}

// dropIfClosed closes the connections in a closed queue. Both put and Close call it, so that a connection put while
// Close runs is closed too.
func (q *connQueue) dropIfClosed() {
	for q.closed() {
		select {
		case conn := <-q.conns:
			conn.Close()
		default:
			return
		}
	}
}

func (q *connQueue) closed() bool {
	select {
	case <-q.done:
		return true
	default:
		return false
	}
}

// Addr returns the address of the listener behind the queue.
func (q *connQueue) Addr() net.Addr { return q.addr }
