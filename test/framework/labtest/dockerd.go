package labtest

import (
	"os"
	"path/filepath"
	"testing"
)

// Dockerd returns the directory with the binaries of the dockerd that SHOAL_DOCKERD selects, and the flag for its image
// store. The default is the dockerd of Debian 12. The value forky selects a dockerd with the containerd image store.
func Dockerd(t testing.TB) (dir, storeFlag string) {
	t.Helper()
	switch suite := os.Getenv("SHOAL_DOCKERD"); suite {
	case "forky":
		return filepath.Join(Cache(t), "forky", "bin"), "--feature=containerd-snapshotter=true"
	case "", "bookworm":
	default:
		t.Fatalf("invalid SHOAL_DOCKERD %q: use bookworm or forky", suite)
	}
	return filepath.Join(Cache(t), "docker", "20.10"), "--storage-driver=overlay2"
}
