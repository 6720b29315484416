//go:build lab

package containerd

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/containerd/containerd/v2/core/mount"
	"golang.org/x/sys/unix"

	"shoal/test/framework/need"
)

// newXFS mounts a new file system with the options. It skips the test if the feature is missing.
func newXFS(t *testing.T, feature, options string) string {
	dir, file := t.TempDir(), filepath.Join(t.TempDir(), "disk")
	_ = exec.Command("modprobe", "loop").Run() // it may be a part of the kernel
	for _, command := range [][]string{
		{"truncate", "-s", "300M", file}, {"mkfs.xfs", "-q", file}, {"mount", "-t", "xfs", "-o", options, file, dir},
	} {
		if out, err := exec.Command(command[0], command[1:]...).CombinedOutput(); err != nil {
			need.Feature(t, feature, fmt.Errorf("%s: %w: %s", command[0], err, out))
		}
	}
	t.Cleanup(func() {
		if err := unix.Unmount(dir, unix.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
	return dir
}

// newOverlay returns an overlay whose directories are below dir.
func newOverlay(t *testing.T, dir string) []mount.Mount {
	m := mount.Mount{Type: "overlay", Source: "overlay"}
	for _, name := range []string{"lowerdir", "upperdir", "workdir"} {
		if err := os.MkdirAll(filepath.Join(dir, name), 0o755); err != nil {
			t.Fatal(err)
		}
		m.Options = append(m.Options, name+"="+filepath.Join(dir, name))
	}
	return []mount.Mount{m}
}

func TestLabSizeWithoutQuotas(t *testing.T) {
	err := limitSize(newOverlay(t, newXFS(t, "xfs", "loop")), 1<<20)
	if err == nil || !strings.Contains(err.Error(), "mounted with prjquota") {
		t.Errorf("without quotas: %v", err)
	}
}

// TestLabSize: each container may write up to its own limit.
func TestLabSize(t *testing.T) {
	dir := newXFS(t, "project-quotas", "loop,prjquota")
	for _, name := range []string{"one", "two"} {
		rootfs := newOverlay(t, filepath.Join(dir, name))
		err := limitSize(rootfs, 4<<20)
		if err == nil {
			err = mount.WithTempMount(t.Context(), rootfs, func(root string) error {
				beyond := make([]byte, 3<<20)
				if err := os.WriteFile(filepath.Join(root, "within"), beyond, 0o600); err != nil {
					return err
				}
				err := os.WriteFile(filepath.Join(root, "beyond"), beyond, 0o600)
				if !errors.Is(err, unix.ENOSPC) && !errors.Is(err, unix.EDQUOT) {
					return errors.Join(errors.New("the limit does not hold"), err)
				}
				return nil
			})
		}
		if err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}
