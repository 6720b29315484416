package sidecar

import (
	"net"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// ends are the two ends of a connection.
func ends(t testing.TB) (a, b Conn) {
	t.Helper()
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	for i, w := range []*Conn{&a, &b} {
		f := os.NewFile(uintptr(pair[i]), "end")
		conn, err := net.FileConn(f)
		if err != nil {
			t.Fatal(err)
		}
		f.Close()
		w.UnixConn = conn.(*net.UnixConn)
		t.Cleanup(func() { w.Close() })
	}
	return a, b
}

func TestMessagesWithDescriptors(t *testing.T) {
	a, b := ends(t)
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	long := strings.Repeat("x", 1<<20)
	sent := make(chan error, 1)
	go func() {
		err := a.Send(request{Op: long})
		if err == nil {
			err = a.Send(request{Op: "with"}, int(r.Fd()), int(w.Fd()))
		}
		w.Close()
		sent <- err
	}()
	for _, want := range []struct {
		id  string
		fds int
	}{{long, 0}, {"with", 2}} {
		var got request
		fds, err := b.Receive(&got)
		if err != nil || got.Op != want.id || len(fds) != want.fds {
			t.Fatalf("%d bytes, %d descriptors, %v", len(got.Op), len(fds), err)
		}
		if want.fds > 0 {
			if _, err := unix.Write(fds[1], []byte("!")); err != nil {
				t.Error(err)
			}
		}
		CloseAll(fds)
	}
	if err := <-sent; err != nil {
		t.Error(err)
	}
	var one [1]byte
	if _, err := r.Read(one[:]); err != nil || one[0] != '!' {
		t.Errorf("through a descriptor that was sent: %q, %v", one, err)
	}
}

func TestTooManyDescriptors(t *testing.T) {
	a, b := ends(t)
	fds := []int{0, 1, 2, 0, 1}
	if err := a.Send(request{Op: OpWatch}, fds...); err != nil {
		t.Fatal(err)
	}
	var got request
	received, err := b.Receive(&got)
	CloseAll(received)
	if err == nil {
		t.Errorf("%d descriptors were taken", len(received))
	}
}

func FuzzRead(f *testing.F) {
	f.Add([]byte("\x00\x00\x00\x0c{\"Op\":\"hey\"}"))
	f.Add([]byte("\xff\xff\xff\xff"))
	f.Add([]byte("\x00\x00\x00\x02{"))
	f.Fuzz(func(t *testing.T, raw []byte) {
		a, b := ends(t)
		go func() {
			_, _ = a.Write(raw) // the reader may go before all is written
			a.Close()
		}()
		for {
			var r request
			if fds, err := b.Receive(&r); err != nil {
				CloseAll(fds)
				return
			}
		}
	})
}
