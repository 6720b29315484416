package peer

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"sync"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/ca"
	"shoal/control/dockerapi/wire"
)

// Bounds of the lasting requests that a client has with one node at a time. Terminals and other upgraded connections
// are counted apart, so that logs can be read however many there are. All share the connections that a node accepts
// from one other with everything else that nodes ask each other.
const (
	logsPerNode      = 12
	terminalsPerNode = 12
)

// sessions counts the lasting requests to each node.
type sessions struct {
	mu   sync.Mutex
	open map[sessionKey]int
}

type sessionKey struct {
	node     string
	upgraded bool
}

// add counts a request. The caller calls release.
func (s *sessions) add(k sessionKey) (release func(), err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	limit, what := logsPerNode, "log streams and other long-running requests"
	if k.upgraded {
		limit, what = terminalsPerNode, "docker exec, docker attach and netctl forward sessions"
	}
	if s.open[k] >= limit {
		return nil, api.Errorf(api.Unavailable,
			"reached the limit of %d %s to node %s: close one, or run the command on that node", limit, what, k.node)
	}
	if s.open == nil {
		s.open = map[sessionKey]int{}
	}
	s.open[k]++
	return sync.OnceFunc(func() { s.remove(k) }), nil
}

func (s *sessions) remove(k sessionKey) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.open[k]--; s.open[k] == 0 {
		delete(s.open, k)
	}
}

// RoundTrip implements http.RoundTripper for requests that may last: logs that are followed, and connections that are
// upgraded. The host of the URL is the node's id. The session ends when the caller closes the body. Errors are of kind
// api.Unavailable.
func (c *Client) RoundTrip(req *http.Request) (*http.Response, error) {
	release, err := c.sessions.add(sessionKey{req.URL.Host, req.Header.Get("Upgrade") != ""})
	if err != nil {
		return nil, err
	}
	var conn net.Conn
	trace := &httptrace.ClientTrace{GotConn: func(got httptrace.GotConnInfo) { conn = got.Conn }}
	res, err := c.send(req.WithContext(httptrace.WithClientTrace(req.Context(), trace)))
	if err != nil {
		release()
		return nil, err
	}
	if both, upgraded := res.Body.(io.ReadWriteCloser); upgraded {
		res.Body = upgradedBody{both, conn, release}
	} else {
		res.Body = body{res.Body, release}
	}
	return res, nil
}

// Session is Open for an answer that lasts, see RoundTrip.
func (c *Client) Session(ctx context.Context, nodeID, path string, query url.Values) (io.ReadCloser, error) {
	return open(ctx, c.RoundTrip, http.MethodGet, nodeID, path, query, nil)
}

// Post is like Session, and sends a POST request. The response can arrive while the body, which may be nil, is sent.
func (c *Client) Post(ctx context.Context, nodeID, path string, query url.Values, body io.Reader) (
	io.ReadCloser, error,
) {
	return open(ctx, c.RoundTrip, http.MethodPost, nodeID, path, query, body)
}

// body is the body of an answer. It ends the session when it is closed.
type body struct {
	io.ReadCloser
	release func()
}

func (b body) Close() error {
	defer b.release()
	return b.ReadCloser.Close()
}

// upgradedBody is body for an upgraded connection, which the caller also writes to.
type upgradedBody struct {
	io.ReadWriteCloser
	conn    net.Conn
	release func()
}

// Close resets the connection. After CloseWrite, the node would not see another kind of close until it writes.
func (b upgradedBody) Close() error {
	defer b.release()
	if socket, ok := wire.Socket(b.conn).(interface{ SetLinger(seconds int) error }); ok {
		_ = socket.SetLinger(0) // fails if it is closed already
	}
	return b.ReadWriteCloser.Close()
}

// CloseWrite tells the node that nothing more will be sent. The node may still answer.
func (b upgradedBody) CloseWrite() error {
	if half, ok := b.ReadWriteCloser.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return b.Close()
}

// Manager returns the id of the manager that sends a request. The error is of kind api.Forbidden for any other node. A
// node that was demoted keeps a manager's certificate for a while, so listed must say too that the node is a manager.
func Manager(r *http.Request, listed func(nodeID string) bool) (nodeID string, err error) {
	id, ok := ca.PeerOf(r.TLS)
	if !ok || id.Role != swarm.NodeRoleManager || !listed(id.NodeID) {
		return "", api.Errorf(api.Forbidden, "%s is for managers only", r.URL.Path)
	}
	return id.NodeID, nil
}
