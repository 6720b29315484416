package rpc

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/ca"
)

// nodeReceiver accepts only heartbeats that contain the id of its node.
type nodeReceiver string

func (r nodeReceiver) Receive(_ context.Context, message []byte) error {
	if string(message) != `"`+string(r)+`"` {
		return api.Errorf(api.Forbidden, "not from %s", r)
	}
	return nil
}

func TestHeartbeatConnection(t *testing.T) {
	root, l := newRoot(), must(net.Listen("tcp", "127.0.0.1:0"))
	addr := l.Addr().String()
	s := New(Config{Listener: l, Advertise: addr, Source: source(root, "m1", swarm.NodeRoleManager),
		Handler: NewMux(nil), Heartbeats: func(nodeID string) HeartbeatReceiver { return nodeReceiver(nodeID) }})
	defer s.Close()
	worker := client(t, source(root, "w1", swarm.NodeRoleWorker))
	conn := must(worker.DialHeartbeats(t.Context(), addr))
	defer conn.Close()
	if err := conn.Send(strings.Repeat("x", maxHeartbeat), time.Minute); !errors.Is(err, ErrTooLong) {
		t.Errorf("a long heartbeat gives %v", err)
	}
	if err := conn.Send("w1", time.Minute); err != nil {
		t.Error(err)
	}
	other := must(worker.DialHeartbeats(t.Context(), addr))
	defer other.Close()
	if err := other.Send("w2", time.Minute); api.KindOf(err) != api.Forbidden {
		t.Errorf("a rejected heartbeat gives %v", err)
	}

	// The server closes connections without a certificate, and those with a line that is too long.
	config := ca.ClientConfig(worker.source, ca.ExpectedPeer{}, protocolHeartbeat)
	anonymous := config.Clone()
	anonymous.GetClientCertificate = nil
	for line, config := range map[string]*tls.Config{`""`: anonymous, strings.Repeat("x", maxHeartbeat): config} {
		raw := must(tls.Dial("tcp", addr, config))
		defer raw.Close()
		_, _ = raw.Write([]byte(line + "\n")) // the server may already have closed the connection
		if n, _ := raw.Read(make([]byte, 1)); n > 0 {
			t.Errorf("the server responded to %.10s", line)
		}
	}

	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	if err := conn.Send("w1", time.Minute); api.KindOf(err) != api.Unavailable {
		t.Errorf("a closed server gives %v", err)
	}
}
