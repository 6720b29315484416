//go:build lab

package sockdiag

import (
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"github.com/vishvananda/netlink"

	"shoal/overlay/netns"
)

// TestUnheardInTheKernel checks the state that the kernel shows of a connection, from its beginning until the program
// has read from it.
func TestUnheardInTheKernel(t *testing.T) {
	path := filepath.Join(t.TempDir(), "task")
	if err := netns.Create(path); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := netns.Delete(path); err != nil {
			t.Error(err)
		}
	})
	if _, err := UnreadConnections(path + "-other"); err == nil {
		t.Error("a namespace that is not there has sockets")
	}
	if err := netns.Do(path, up); err != nil {
		t.Fatal(err)
	}
	want := func(n int, when string) {
		t.Helper()
		if got, err := UnreadConnections(path); err != nil || got != n {
			t.Errorf("%s: %d unheard (%v), want %d", when, got, err, n)
		}
	}
	for _, c := range []struct{ server, client string }{
		{"127.0.0.1", "127.0.0.1"}, {"::1", "::1"},
		{"::", "127.0.0.1"}, // an IPv4 client at a socket for both families
	} {
		l, err := netns.Listen(t.Context(), path, "tcp", net.JoinHostPort(c.server, "0"))
		if err != nil {
			t.Fatal(err)
		}
		want(0, "nobody came")
		port := strconv.Itoa(l.Addr().(*net.TCPAddr).Port)
		client, err := netns.Dial(t.Context(), path, "tcp", net.JoinHostPort(c.client, port))
		if err != nil {
			t.Fatal(err)
		}
		want(1, "connected, not accepted")
		server, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		want(1, "accepted")
		if _, err := client.Write([]byte("question")); err != nil {
			t.Fatal(err)
		}
		want(1, "the question lies there") // on loopback, written data has arrived
		if _, err := server.Read(make([]byte, 16)); err != nil {
			t.Fatal(err)
		}
		want(0, "the question is read")
		for _, c := range []interface{ Close() error }{server, client} { // the server's end waits for late packets
			if err := c.Close(); err != nil {
				t.Error(err)
			}
		}
		want(0, "the connection is over")
		if err := l.Close(); err != nil {
			t.Error(err)
		}
	}
}

func up() error {
	lo, err := netlink.LinkByName("lo")
	if err != nil {
		return err
	}
	return netlink.LinkSetUp(lo)
}

// TestUnfinished uses a listener for both families, which most applications have. The match must see an IPv4 client's
// plain address there.
func TestUnfinished(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	path := filepath.Join(t.TempDir(), "task")
	must(netns.Create(path))
	t.Cleanup(func() { must(netns.Delete(path)) })
	must(netns.Do(path, up))
	l, err := netns.Listen(t.Context(), path, "tcp", "[::]:80")
	must(err)
	t.Cleanup(func() { must(l.Close()) })
	expect := func(want int, when string) {
		t.Helper()
		for deadline := time.Now().Add(10 * time.Second); ; time.Sleep(time.Millisecond) {
			got, err := Unfinished(path, func(s Socket) bool { return s.Local.Port() == 80 && s.Peer.Addr().Is4() })
			must(err)
			if got == want {
				return
			}
			if time.Now().After(deadline) {
				t.Fatalf("%s: %d connections, want %d", when, got, want)
			}
		}
	}
	expect(0, "a listener does not count")
	client, err := netns.Dial(t.Context(), path, "tcp", "127.0.0.1:80")
	must(err)
	t.Cleanup(func() { must(client.Close()) })
	server, err := l.Accept()
	must(err)
	expect(1, "an open connection counts")
	// On a busy machine, the deadline can pass before the write begins. A write that has begun fills the buffers.
	for data, written := make([]byte, 64<<20), 0; written == 0; {
		must(server.SetWriteDeadline(time.Now().Add(100 * time.Millisecond)))
		if written, err = server.Write(data); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Fatalf("the buffers did not fill: %v", err)
		}
	}
	must(server.Close())
	expect(1, "a closed connection with unsent data counts")
	_, err = io.Copy(io.Discard, client)
	must(err)
	expect(0, "a connection whose data has arrived does not count")
}
