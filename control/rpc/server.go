package rpc

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/ca"
	"shoal/internal/connlimit"
	"shoal/internal/wait"
)

// Config configures a server. All fields but Heartbeats, Dial, Members and Logger must be set.
type Config struct {
	// Listener is the bound TCP port. The server closes it.
	Listener net.Listener
	// Advertise is the host:port at which other nodes reach the listener.
	Advertise string
	// Source holds the node's credentials.
	Source *ca.Source
	// Handler serves HTTP/2, usually a Mux.
	Handler http.Handler
	// Heartbeats returns the receiver for a heartbeat connection of the node with the id, which comes from the node's
	// certificate. If Heartbeats is nil, the server accepts no heartbeat connections.
	Heartbeats func(nodeID string) HeartbeatReceiver
	// Dial opens a TCP connection for Raft; nil means that of a net.Dialer.
	Dial DialFunc
	// Members returns how many nodes of the cluster are known to be at an address, which has the form that
	// connlimit.SourceOf returns. It may be nil.
	Members func(netip.Addr) int
	// Logger gets messages about refused peers; nil means slog.Default().
	Logger *slog.Logger
}

// DialFunc opens a connection, as net.Dialer.DialContext does.
type DialFunc func(ctx context.Context, network, addr string) (net.Conn, error)

// OrDefault returns that of a net.Dialer in place of nil.
func (d DialFunc) OrDefault() DialFunc {
	if d == nil {
		return (&net.Dialer{}).DialContext
	}
	return d
}

// Server serves the control port from New until Close.
type Server struct {
	cfg      Config
	listener *connlimit.Listener
	// nodes and unknown serve HTTP to peers with and without certificate.
	nodes, unknown *ConnServer
	workers        sync.WaitGroup // accept loop, handshakes, heartbeat connections
	handlers       sync.WaitGroup
	ctx            context.Context // ends with Close, and the handshakes with it
	stop           context.CancelFunc

	mu     sync.Mutex
	closed bool
	raft   *RaftStream
	tls    *tls.Config // for new handshakes
	group  uint64      // see JoinGroup
}

// New starts serving the listener.
func New(cfg Config) *Server {
	if cfg.Logger == nil {
		cfg.Logger = slog.Default()
	}
	s := &Server{
		cfg:      cfg,
		listener: connlimit.Listen(cfg.Listener, connlimit.Limits{}, cfg.Members),
	}
	s.tls = s.newTLSConfig()
	s.ctx, s.stop = context.WithCancel(context.Background())
	s.nodes = s.newHTTP(idleTimeout, &http.HTTP2Config{MaxConcurrentStreams: 256, SendPingTimeout: serverPingAfter})
	s.unknown = s.newHTTP(unknownIdleTimeout, &http.HTTP2Config{
		MaxConcurrentStreams: 4, MaxReadFrameSize: 16 << 10, MaxReceiveBufferPerConnection: 64 << 10,
		MaxReceiveBufferPerStream: 16 << 10, SendPingTimeout: pingAfter,
	})
	s.workers.Go(s.accept)
	return s
}

// newTLSConfig returns a configuration that offers the port's own protocols and those in more.
func (s *Server) newTLSConfig(more ...string) *tls.Config {
	protocols := []string{protocolHTTP}
	if s.cfg.Heartbeats != nil { // the server's order decides, and a client that wants heartbeats also offers HTTP/2
		protocols = []string{protocolHeartbeat, protocolHTTP}
	}
	return connlimit.TLS(ca.ServerConfig(s.cfg.Source, append(protocols, more...)...))
}

func (s *Server) newHTTP(idle time.Duration, h2 *http.HTTP2Config) *ConnServer {
	h2.PingTimeout, h2.WriteByteTimeout = slowPingTimeout, lineTimeout
	server := &http.Server{
		Handler:           http.HandlerFunc(s.serveHTTP),
		Protocols:         new(http.Protocols),
		ReadHeaderTimeout: handshakeTimeout,
		IdleTimeout:       idle,
		MaxHeaderBytes:    maxHeader,
		HTTP2:             h2,
		ErrorLog:          log.New(io.Discard, "", 0), // it reports only what peers do to their own connections
	}
	server.Protocols.SetHTTP2(true)
	return NewConnServer(server, s.listener.Addr(), backlog)
}

// Addr returns the address that the listener is bound to.
func (s *Server) Addr() net.Addr { return s.cfg.Listener.Addr() }

// Close stops the port, ends every HTTP and heartbeat connection and the Raft stream's listener, and waits for
// handlers and goroutines. Raft connections stay open, since they belong to Raft.
func (s *Server) Close() error {
	s.mu.Lock()
	s.closed = true
	raft := s.raft
	s.mu.Unlock()
	s.stop()
	err := s.listener.Close()
	s.nodes.Close()
	s.unknown.Close()
	if raft != nil {
		raft.Close()
	}
	s.workers.Wait()
	s.handlers.Wait()
	if errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}

// serveHTTP counts running handlers, so that Close can wait for them.
func (s *Server) serveHTTP(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	if s.closed {
		s.mu.Unlock()
		panic(http.ErrAbortHandler)
	}
	s.handlers.Add(1)
	s.mu.Unlock()
	defer s.handlers.Done()
	s.cfg.Handler.ServeHTTP(w, r)
}

// accept accepts connections until the listener is closed. After an error, such as too many open files, it waits and
// tries again.
func (s *Server) accept() {
	backoff := wait.Backoff{Min: 5 * time.Millisecond, Max: time.Second}
	var pause time.Duration
	for {
		conn, err := s.listener.Accept()
		if errors.Is(err, net.ErrClosed) || s.ctx.Err() != nil {
			if err == nil {
				conn.Close()
			}
			return
		}
		if err != nil {
			s.cfg.Logger.Error("failed to accept a connection on the control port", "addr", s.Addr(), "error", err)
			pause = backoff.Next(pause)
			time.Sleep(pause)
			continue
		}
		pause = 0
		s.begin(conn)
	}
}

// begin starts the handshake of a connection. Package connlimit bounds how many handshakes run at once.
func (s *Server) begin(conn net.Conn) {
	s.workers.Go(func() {
		if err := s.handshake(conn); err != nil {
			conn.Close()
			s.cfg.Logger.Debug("closed a control connection", "peer", conn.RemoteAddr(), "error", err)
		}
	})
}

func (s *Server) handshake(raw net.Conn) error {
	ctx, cancel := context.WithTimeout(s.ctx, handshakeTimeout)
	defer cancel()
	conn := tls.Server(raw, s.tlsConfig())
	if err := conn.HandshakeContext(ctx); err != nil {
		return fmt.Errorf("TLS handshake: %w", err)
	}
	state := conn.ConnectionState()
	server := s.unknown
	if peer, ok := ca.PeerOf(&state); ok {
		if err := raw.(*connlimit.Conn).Admit(peer.NodeID); err != nil {
			return err
		}
		server = s.nodes
	}
	switch state.NegotiatedProtocol {
	case "":
		return errors.New("no protocol negotiated")
	case protocolHTTP:
		return server.ServeConn(conn)
	case protocolHeartbeat:
		return s.serveHeartbeats(conn, &state)
	}
	return s.acceptRaft(conn, &state)
}

// acceptRaft hands a connection to Raft if the peer is a manager.
func (s *Server) acceptRaft(conn *tls.Conn, state *tls.ConnectionState) error {
	peer, ok := ca.PeerOf(state)
	if !ok || peer.Role != swarm.NodeRoleManager {
		return fmt.Errorf("raft requires a manager certificate, but node %q has the role %q", peer.NodeID, peer.Role)
	}
	s.mu.Lock()
	raft := s.raft
	s.mu.Unlock()
	if raft == nil {
		return errors.New("raft is not running on this node")
	}
	return raft.incoming.put(conn)
}
