//go:build lab

package socklb

import (
	"errors"
	"io/fs"
	"testing"
	"time"

	"github.com/cilium/ebpf"

	"shoal/dataplane/lb"
	"shoal/dataplane/nft"
)

// The kernel frees a map only when no file descriptor and no other map refers to it.
func TestLabForgetFreesTheTable(t *testing.T) {
	ns, d := newNamespace(t)
	selector := lb.NewSelector(d, nft.New())
	_, err := selector.Apply(t.Context(), lb.Desired{Namespace: ns, FromSockets: true, Services: []*lb.Service{
		{Frontend: lb.Frontend{Addr: frontend4}, Backends: []lb.Backend{{Addr: backend4}}}}})
	if err != nil {
		t.Fatal(err)
	}
	info, err := d.states[ns].bpfMap.Info()
	if err != nil {
		t.Fatal(err)
	}
	id, _ := info.ID()
	selector.Forget(ns)
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(10 * time.Millisecond) {
		m, err := ebpf.NewMapFromID(id)
		if errors.Is(err, fs.ErrNotExist) {
			return
		}
		if err = errors.Join(err, m.Close()); err != nil || time.Now().After(deadline) {
			t.Fatalf("the kernel still has the table: %v", err)
		}
	}
}
