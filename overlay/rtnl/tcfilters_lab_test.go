//go:build lab

package rtnl

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"shoal/overlay/netns"
	"shoal/test/framework/need"
)

// TestLabProgramsLetNamespacesGo: after the programs of a deleted namespace have been removed, nothing keeps it alive.
// The test gives its own namespace further names.
func TestLabProgramsLetNamespacesGo(t *testing.T) {
	if os.Geteuid() != 0 {
		need.Feature(t, "netns", errors.New("not root"))
	}
	dir := t.TempDir()
	k, err := New(Config{Directory: dir})
	if err != nil {
		t.Fatal(err)
	}
	defer k.Close()
	path := filepath.Join(dir, "net-app")
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := unix.Mount("/proc/self/ns/net", path, "", unix.MS_BIND, ""); err != nil {
		t.Fatal(err)
	}
	const loopback = 1
	_, err = k.Program(path, loopback, false)
	if err := errors.Join(err, netns.Delete(path), k.SetProgram(path, loopback, false, -1)); err != nil {
		t.Fatal(err)
	}
	if k.spaces[path] != nil {
		t.Error("the deleted namespace is still open")
	}
}
