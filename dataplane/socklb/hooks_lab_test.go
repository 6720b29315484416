//go:build lab

package socklb

import (
	"errors"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"

	"shoal/overlay/netns"
)

// After the programs were detached externally, concurrent callers attach each program once, and no caller fails.
func TestLabConcurrentCallersAttachOnce(t *testing.T) {
	_, d := newNamespace(t)
	for range 20 {
		for name := range hookTypes {
			if err := os.Remove(filepath.Join(d.hooks.dir, "link_"+name)); err != nil {
				t.Fatal(err)
			}
		}
		var calls sync.WaitGroup
		var added atomic.Int64
		for range 8 {
			calls.Go(func() {
				n, err := d.hooks.attach()
				added.Add(int64(n))
				if err != nil {
					t.Error(err)
				}
			})
		}
		calls.Wait()
		if added.Load() != int64(len(hookTypes)) {
			t.Errorf("%d programs were attached, want %d", added.Load(), len(hookTypes))
		}
	}
}

func TestLabSweepRemovesOnlyDeletedNamespaces(t *testing.T) {
	ns, d := newNamespace(t)
	cookie, err := cookieOf(ns)
	if err != nil {
		t.Fatal(err)
	}
	if err := d.hooks.namespaces().sweep(); err != nil {
		t.Fatal(err)
	}
	if err := connect(t, ns); err != nil {
		t.Errorf("the namespace is not balanced any more: %v", err)
	}
	if err := errors.Join(netns.Delete(ns), d.hooks.namespaces().sweep()); err != nil {
		t.Fatal(err)
	}
	if had, err := d.hooks.namespaces().remove(cookie); had || err != nil {
		t.Errorf("the table of a deleted namespace is still there (%v)", err)
	}
}
