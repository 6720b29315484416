package wire

import (
	"bufio"
	"io"
	"net"
	"path/filepath"
	"testing"
	"time"

	"shoal/test/framework/stall"
)

// TestClientGone: a client that has closed its end is told from one that only sends nothing more, as docker exec does
// at once.
func TestClientGone(t *testing.T) {
	for network, address := range map[string]string{
		"unix": filepath.Join(t.TempDir(), "socket"), "tcp": "127.0.0.1:0",
	} {
		t.Run(network, func(t *testing.T) {
			l, err := net.Listen(network, address)
			if err != nil {
				t.Fatal(err)
			}
			defer l.Close()
			stays, staying := connect(t, l)
			leaves, leaving := connect(t, l)
			if tcp, ok := leaving.(*net.TCPConn); ok {
				if err := tcp.SetLinger(0); err != nil {
					t.Fatal(err)
				}
			}
			if err := leaving.Close(); err != nil {
				t.Fatal(err)
			}
			select {
			case <-leaves.Client().Done():
			case <-stall.Expiry(t, 30*time.Second):
				t.Fatal("nobody sees that the client has gone")
			}
			if stays.Client().Err() != nil {
				t.Error("a client that reads is taken for gone")
			}
			if _, err := stays.Write([]byte("x")); err != nil {
				t.Error(err)
			}
			if _, err := io.ReadFull(staying, make([]byte, 1)); err != nil {
				t.Error(err)
			}
		})
	}
}

// connect returns both ends of a connection whose client sends nothing more.
func connect(t *testing.T, l net.Listener) (*Conn, net.Conn) {
	t.Helper()
	client, err := net.Dial(l.Addr().Network(), l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	raw, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	conn := NewConn(raw, bufio.NewReader(raw))
	t.Cleanup(func() { conn.Close() })
	if err := client.(interface{ CloseWrite() error }).CloseWrite(); err != nil {
		t.Fatal(err)
	}
	if _, err := io.Copy(io.Discard, conn); err != nil {
		t.Fatal(err)
	}
	return conn, client
}
