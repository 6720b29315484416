package socklb

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

// If the process runs out of file descriptors, a namespace must not count as deleted. Its task would lose all virtual
// IPs.
func TestUnreadableNamespaceIsNotGone(t *testing.T) {
	const own = "/proc/self/ns/net"
	if !isGone(filepath.Join(t.TempDir(), "none"), 1) {
		t.Error("a path without a namespace")
	}
	if os.Geteuid() == 0 && !isGone(own, 0) { // only root can look at the cookie
		t.Error("a path with another namespace")
	}
	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &limit); err != nil {
		t.Fatal(err)
	}
	if err := unix.Setrlimit(unix.RLIMIT_NOFILE, &unix.Rlimit{Max: limit.Max}); err != nil {
		t.Fatal(err)
	}
	_, err := cookieOf(own)
	gone := isGone(own, 1)
	if err := unix.Setrlimit(unix.RLIMIT_NOFILE, &limit); err != nil {
		t.Fatal(err)
	}
	if gone || err == nil {
		t.Errorf("too many open files: gone %t, %v", gone, err)
	}
}
