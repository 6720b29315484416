//go:build lab

package socklb

import (
	"errors"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"shoal/dataplane/lb"
	"shoal/dataplane/nft"
)

// The driver takes over while clients connect. The connections that nftables has translated must stay open.
func TestLabTakesOverFromNFTables(t *testing.T) {
	ns, d := newNamespace(t)
	before, after := lb.NewSelector(nft.New()), lb.NewSelector(d, nft.New())
	before.Replace(d)
	balance(t, before, ns)
	stream, datagram := open(t, ns, unix.AF_INET, unix.SOCK_STREAM), open(t, ns, unix.AF_INET, unix.SOCK_DGRAM)
	to := sockaddr(unix.AF_INET, frontend4)
	if err := errors.Join(unix.Connect(stream, to), unix.Connect(datagram, to)); err != nil {
		t.Fatal(err)
	}
	talk := func() {
		t.Helper()
		if _, err := unix.Write(stream, []byte("?")); err != nil {
			t.Errorf("write to a connection: %v", err)
		}
		eventually(t, "the connection's server has what was sent", func() bool {
			unsent, err := unix.IoctlGetInt(stream, unix.SIOCOUTQ)
			return unsent == 0 && err == nil
		})
		if _, err := unix.Write(datagram, []byte("?")); err != nil {
			t.Errorf("send a datagram: %v", err)
		}
		if _, _, err := receive(datagram, make([]byte, 8)); err != nil {
			t.Errorf("no answer to a datagram: %v", err)
		}
	}
	talk()
	end := startConnecting(t, ns)
	for range 3 {
		balance(t, after, ns)
		talk()
	}
	if got := lb.DriverIn(after, ns); got != d {
		t.Errorf("the namespace is balanced by %s", got.Name())
	}
	end()
}

func eventually(t *testing.T, what string, check func() bool) {
	t.Helper()
	for deadline := time.Now().Add(10 * time.Second); !check(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("not within 10 s: %s", what)
		}
	}
}
