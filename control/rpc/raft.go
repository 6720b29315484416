package rpc

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"strconv"
	"time"

	"github.com/hashicorp/raft"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/ca"
)

// RaftStream is the raft.StreamLayer of the control port: it accepts the connections of other managers and dials
// them.
type RaftStream struct {
	incoming *connQueue
	server   *Server
}

var _ raft.StreamLayer = (*RaftStream)(nil)

// RaftStream returns a new stream and closes the one that an earlier call returned. Raft takes a new one each time it
// starts on this node.
func (s *Server) RaftStream() *RaftStream {
	stream := &RaftStream{
		incoming: newConnQueue(advertised(s.cfg.Advertise), backlog),
		server:   s,
	}
	s.mu.Lock()
	old, closed := s.raft, s.closed
	s.raft = stream
	s.mu.Unlock()
	if old != nil {
		old.Close()
	}
	if closed {
		stream.Close()
	}
	return stream
}

// Accept returns the next connection of a manager, net.ErrClosed after Close.
func (r *RaftStream) Accept() (net.Conn, error) { return r.incoming.Accept() }

// Close ends Accept. The control port goes on without Raft.
func (r *RaftStream) Close() error { return r.incoming.Close() }

// Addr returns the advertised address, which is how Raft names this node.
func (r *RaftStream) Addr() net.Addr { return r.incoming.Addr() }

// Dial connects to another manager's control port within timeout, at most two
// seconds.
func (r *RaftStream) Dial(address raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	if timeout <= 0 || timeout > dialTimeout {
		timeout = dialTimeout
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	raw, err := r.server.cfg.Dial.OrDefault()(ctx, "tcp", string(address))
	if err != nil {
		return nil, fmt.Errorf("dial manager %s for raft: %w", address, err)
	}
	protocol := raftProtocol(r.server.Group())
	conn, err := ca.Connect(ctx, raw, r.server.cfg.Source, ca.ExpectedPeer{Role: swarm.NodeRoleManager}, protocol)
	if err != nil {
		return nil, fmt.Errorf("dial manager %s for raft: %w", address, err)
	}
	if conn.ConnectionState().NegotiatedProtocol != protocol {
		conn.Close()
		return nil, fmt.Errorf("dial manager %s for raft: peer does not support %s", address, protocol)
	}
	return conn, nil
}

// advertised is a host:port as a net.Addr.
type advertised string

// Network returns "tcp".
func (advertised) Network() string { return "tcp" }

// String returns host:port.
func (a advertised) String() string { return string(a) }

// raftProtocol is the ALPN name of Raft's streams within a group. Members of different
// groups find no common protocol, so neither can write to the other's log.
func raftProtocol(group uint64) string {
	if group == 0 {
		return protocolRaft
	}
	return protocolRaft + "/" + strconv.FormatUint(group, 10)
}

// JoinGroup lets members of one Raft group, and no others, open Raft streams to the port. Before the first call the
// port accepts no Raft streams.
func (s *Server) JoinGroup(group uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.group = group
	s.tls = s.newTLSConfig(raftProtocol(group))
}

// Group returns the number given to JoinGroup.
func (s *Server) Group() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.group
}

func (s *Server) tlsConfig() *tls.Config {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.tls
}
