package wire

import (
	"io"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// TestHeadComesAlone has a client that is slow to read the head, and takes all that is there with it.
func TestHeadComesAlone(t *testing.T) {
	l, err := net.Listen("unix", filepath.Join(t.TempDir(), "socket"))
	if err != nil {
		t.Fatal(err)
	}
	answered, written := make(chan error, 1), make(chan struct{})
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		conn, err := Hijack(w, r, true)
		if answered <- err; err == nil {
			io.WriteString(conn, "output")
			close(written)
			conn.Close()
		}
	})}
	go server.Serve(l)
	defer server.Close()
	client, err := net.Dial("unix", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	if _, err := io.WriteString(client, "POST / HTTP/1.1\r\nHost: node\r\nUpgrade: tcp\r\n\r\n"); err != nil {
		t.Fatal(err)
	}
	if err := <-answered; err != nil {
		t.Fatal(err)
	}
	select {
	case <-written:
	case <-time.After(headTimeout / 50):
	}
	head := make([]byte, 8<<10)
	n, err := client.Read(head)
	if err != nil || !strings.HasSuffix(string(head[:n]), "\r\n\r\n") {
		t.Errorf("the first read has %q, %v; want the head alone", head[:n], err)
	}
	if rest, err := io.ReadAll(client); err != nil || string(rest) != "output" {
		t.Errorf("then comes %q, %v", rest, err)
	}
}
