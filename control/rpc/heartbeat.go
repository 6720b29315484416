package rpc

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/ca"
)

// A heartbeat connection carries one line of JSON per heartbeat. The manager responds with an empty line. To reject
// a heartbeat, it sends a line with the error and closes the connection. As an HTTP/2 request, a heartbeat would cost
// the leader several times as much CPU time.

// maxHeartbeat is the maximum size of a line on a heartbeat connection, in bytes.
const maxHeartbeat = 16 << 10

// HeartbeatReceiver processes the heartbeats of one connection.
type HeartbeatReceiver interface {
	// Receive processes one heartbeat. It must check that the node is still a member of the cluster. The message is
	// valid only during the call.
	Receive(ctx context.Context, message []byte) error
}

// serveHeartbeats serves a heartbeat connection until it fails, is idle for idleTimeout, or the server closes. It
// returns the reason.
func (s *Server) serveHeartbeats(conn *tls.Conn, state *tls.ConnectionState) error {
	peer, ok := ca.PeerOf(state)
	if !ok {
		return errors.New("heartbeats require a node certificate")
	}
	// Closing the TLS connection could block on its last message.
	defer context.AfterFunc(s.ctx, func() { conn.NetConn().Close() })()
	receiver := s.cfg.Heartbeats(peer.NodeID)
	for lines := newHeartbeatScanner(conn); ; {
		if err := conn.SetDeadline(time.Now().Add(idleTimeout)); err != nil {
			return err
		}
		message, err := nextHeartbeatLine(lines)
		if err != nil {
			return fmt.Errorf("read a heartbeat of node %s: %w", peer.NodeID, err)
		}
		if err := receiver.Receive(s.ctx, message); err != nil {
			_, body := encodeError(err)
			return errors.Join(err, json.NewEncoder(conn).Encode(body))
		}
		if _, err := conn.Write([]byte{'\n'}); err != nil {
			return fmt.Errorf("respond to a heartbeat of node %s: %w", peer.NodeID, err)
		}
	}
}

func newHeartbeatScanner(conn net.Conn) *bufio.Scanner {
	lines := bufio.NewScanner(conn)
	lines.Buffer(nil, maxHeartbeat)
	return lines
}

func nextHeartbeatLine(lines *bufio.Scanner) ([]byte, error) {
	scanned := lines.Scan()
	if err := lines.Err(); err != nil { // after an error, the scanner still returns an incomplete line
		return nil, err
	}
	if !scanned {
		return nil, net.ErrClosed
	}
	return lines.Bytes(), nil
}

// HeartbeatConn is a node's heartbeat connection to a manager. It is for one goroutine.
type HeartbeatConn struct {
	client *Client
	addr   string
	what   string
	conn   *tls.Conn
	lines  *bufio.Scanner
	unbind func() bool
}

// DialHeartbeats opens a heartbeat connection to the manager at addr, which is closed when ctx ends. The error is
// errors.ErrUnsupported if the manager is older than protocol version 4.
func (c *Client) DialHeartbeats(ctx context.Context, addr string) (*HeartbeatConn, error) {
	what := "heartbeat connection to " + addr
	raw, err := c.dialKept(ctx, "tcp", addr)
	if err != nil {
		return nil, unavailable(what, err)
	}
	limited, cancel := context.WithTimeout(ctx, c.Timeout(addr, dialTimeout))
	defer cancel()
	// An older manager selects HTTP/2. Without that choice, its rejection would look like any failed handshake.
	conn, err := ca.Connect(limited, raw, c.source, ca.ExpectedPeer{Role: swarm.NodeRoleManager},
		protocolHeartbeat, protocolHTTP)
	if err != nil {
		return nil, unavailable(what, err)
	}
	if conn.ConnectionState().NegotiatedProtocol != protocolHeartbeat {
		conn.Close()
		return nil, fmt.Errorf("%s: %w", what, errors.ErrUnsupported)
	}
	unbind := context.AfterFunc(ctx, func() { conn.NetConn().Close() })
	return &HeartbeatConn{
		client: c, addr: addr, what: what, conn: conn, lines: newHeartbeatScanner(conn), unbind: unbind,
	}, nil
}

// Send sends a heartbeat as JSON, and waits at most timeout for the response. It returns the receiver's error with its
// kind. If the error is ErrTooLong, nothing was sent. After any other error the caller must close the connection.
func (h *HeartbeatConn) Send(heartbeat any, timeout time.Duration) error {
	line, err := json.Marshal(heartbeat)
	if err != nil {
		return fmt.Errorf("%s: encode %T: %w", h.what, heartbeat, err)
	}
	if len(line) >= maxHeartbeat {
		return fmt.Errorf("%s: line of %d bytes: %w", h.what, len(line), ErrTooLong)
	}
	sent := time.Now()
	if err := h.conn.SetDeadline(sent.Add(timeout)); err != nil {
		return unavailable(h.what, err)
	}
	if _, err := h.conn.Write(append(line, '\n')); err != nil {
		return unavailable(h.what, err)
	}
	response, err := nextHeartbeatLine(h.lines)
	if err != nil {
		return unavailable(h.what, err)
	}
	if len(response) == 0 {
		h.client.roundTrips.Add(h.addr, time.Since(sent))
		return nil
	}
	var body errorBody
	if err := json.Unmarshal(response, &body); err != nil {
		return api.Errorf(api.Internal, "%s: decode response: %w", h.what, err)
	}
	return body.err()
}

// Close closes the connection.
func (h *HeartbeatConn) Close() error {
	h.unbind()
	return h.conn.NetConn().Close()
}
