package ca

import (
	"context"
	"crypto/tls"
	"net"
	"testing"
	"time"
)

// interrupted is a connection that ends a context when the peer's first bytes arrive, and still delivers the rest.
type interrupted struct {
	net.Conn
	cancel context.CancelFunc
}

func (c interrupted) Read(p []byte) (int, error) {
	defer c.cancel()
	return c.Conn.Read(p)
}

func (interrupted) Close() error { return nil }

// The race detector fails this test if the handshake changes the connection while the context closes it.
func TestConnectCanBeCanceledDuringTheHandshake(t *testing.T) {
	now := time.Now()
	root := must(NewRoot(now))
	near, far := net.Pipe()
	defer near.Close()
	server := tls.Server(far, MutualServerConfig(NewSource(credentials(root, manager("m"), now, 0))))
	go func() { _ = server.Handshake() }() // only the client is tested
	ctx, cancel := context.WithCancel(t.Context())
	client := NewSource(credentials(root, worker("w"), now, 0))
	if _, err := Connect(ctx, interrupted{near, cancel}, client, ExpectedPeer{}); err == nil {
		t.Error("a canceled handshake has succeeded")
	}
}
