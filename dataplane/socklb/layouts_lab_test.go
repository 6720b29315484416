//go:build lab

package socklb

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"shoal/dataplane/lb"
)

// upgrade ends the driver's process and starts one of a version with another layout, which balances the namespace.
func upgrade(t *testing.T, d *Driver, ns string) *Driver {
	t.Helper()
	if err := d.Close(); err != nil {
		t.Fatal(err)
	}
	next := New(d.dir)
	next.layout = "next"
	t.Cleanup(func() { next.Close() })
	balance(t, next, ns)
	return next
}

func attachedLayouts(t *testing.T, d *Driver) (out []string) {
	t.Helper()
	links, err := filepath.Glob(filepath.Join(d.dir, "*", "link_connect4"))
	if err != nil {
		t.Fatal(err)
	}
	for _, l := range links {
		out = append(out, filepath.Base(filepath.Dir(l)))
	}
	return out
}

// A version with other maps takes over while clients connect. It must know the sockets that were already open, and must
// remove the old layout.
func TestLabUpgradeToNewLayout(t *testing.T) {
	ns, first := newNamespace(t)
	stream, datagram := open(t, ns, unix.AF_INET, unix.SOCK_STREAM), open(t, ns, unix.AF_INET, unix.SOCK_DGRAM)
	to := sockaddr(unix.AF_INET, frontend4)
	if err := errors.Join(unix.Connect(stream, to), unix.Sendto(datagram, []byte("?"), 0, to)); err != nil {
		t.Fatal(err)
	}
	end := startConnecting(t, ns)
	next := upgrade(t, first, ns)
	if got := attachedLayouts(t, next); len(got) != 2 {
		t.Errorf("the hooks of %v are attached before all namespaces have followed", got)
	}
	balance(t, next, ns)
	end()
	if got := attachedLayouts(t, next); len(got) != 1 || got[0] != next.layout {
		t.Errorf("the hooks of %v are attached", got)
	}
	if _, err := os.Stat(filepath.Join(next.dir, layout)); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the directory of the version before is still there (%v)", err)
	}
	if got, err := unix.Getpeername(stream); err != nil || addrOf(got) != frontend4 {
		t.Errorf("the peer is %v, %v; want %s", addrOf(got), err, frontend4)
	}
	if _, from, err := receive(datagram, make([]byte, 8)); err != nil || addrOf(from) != frontend4 {
		t.Errorf("the answer comes from %v, %v; want %s", addrOf(from), err, frontend4)
	}
	if _, err := next.Apply(t.Context(), lb.Desired{Namespace: ns, FromSockets: true, Services: []*lb.Service{
		{Frontend: lb.Frontend{Addr: frontend4}}}}); err != nil {
		t.Fatal(err)
	}
	if _, _, err := receive(stream, make([]byte, 8)); !errors.Is(err, unix.ECONNABORTED) {
		t.Errorf("the connection to a backend that is gone: %v", err)
	}
}

// The programs of an old layout stay attached as long as they know a connection that the new layout does not know.
func TestLabOldLayoutStaysForItsConnections(t *testing.T) {
	ns, first := newNamespace(t)
	pin := filepath.Join(first.dir, layout, "connections")
	if err := os.Remove(pin); err != nil {
		t.Fatal(err)
	}
	strange, err := ebpf.NewMap(&ebpf.MapSpec{Type: ebpf.Hash, KeySize: 8, ValueSize: 4, MaxEntries: 8})
	if err != nil {
		t.Fatal(err)
	}
	defer strange.Close()
	if err := errors.Join(strange.Put(uint64(1), uint32(1)), strange.Pin(pin)); err != nil {
		t.Fatal(err)
	}
	next := upgrade(t, first, ns)
	for i, want := range []int{2, 2, 1} {
		if i == 2 {
			if err := strange.Delete(uint64(1)); err != nil {
				t.Fatal(err)
			}
		}
		balance(t, next, ns)
		if got := attachedLayouts(t, next); len(got) != want {
			t.Errorf("look %d: the hooks of %v are attached, want %d", i, got, want)
		}
	}
}
