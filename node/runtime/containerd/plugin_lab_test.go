//go:build lab

package containerd

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	shoal "shoal/node/runtime"
	"shoal/node/runtime/runtimetest"
	"shoal/test/framework/need"
)

// TestPluginContainer runs what plugins need: a container whose file system is a directory, which outlives the daemon,
// uses the node's processes and a device, and mounts what the node then has.
func TestPluginContainer(t *testing.T) {
	const device = "/dev/fuse"
	_, err := os.Stat(device)
	need.Feature(t, "fuse", err)
	b := newBench(t)
	files, shared := t.TempDir(), t.TempDir()
	self, err := os.Executable()
	b.must(err)
	program, err := os.ReadFile(self)
	b.must(err)
	b.must(os.WriteFile(filepath.Join(files, runtimetest.Program), program, 0o755))
	b.must(unix.Mount(shared, shared, "", unix.MS_BIND, ""))
	t.Cleanup(func() { b.must(unix.Unmount(shared, unix.MNT_DETACH)) })
	b.must(unix.Mount("", shared, "", unix.MS_SHARED, ""))

	c := b.spec("run")
	c.Image, c.RootFS, c.Entrypoint, c.CapAdd = "", files, []string{runtimetest.Program}, []string{"SYS_ADMIN"}
	c.Access = &shoal.Access{HostPID: true, HostIPC: true, NewNetwork: true, Devices: []string{device}}
	c.Mounts = []shoal.Mount{{Type: "bind", Source: shared, Target: "/mnt/volumes", Propagation: "rshared"}}
	c.SeccompUnconfined = true
	pid := b.start(c)
	waitLog(b, c, "ready")
	b.restart()
	if status, err := b.r.Get(b.ctx(), c.ID); err != nil || status.State != shoal.Running || status.PID != pid {
		t.Fatalf("after a restart of the daemon: %+v %v", status, err)
	}

	got, err := shoal.Exec(b.ctx(), b.r, c.ID, []string{runtimetest.Program, "files", "/proc/1/comm", device}, 0)
	b.must(err)
	first, err := os.ReadFile("/proc/1/comm")
	b.must(err)
	// The device can be opened. There is nothing to read until it is mounted.
	if !strings.Contains(got.Output, string(first)) || !strings.Contains(got.Output, "read "+device) {
		t.Errorf("the plugin sees %q", got.Output)
	}
	got, err = shoal.Exec(b.ctx(), b.r, c.ID, []string{runtimetest.Program, "mount", "/mnt/volumes/books"}, 0)
	b.must(err)
	var is unix.Statfs_t
	if err := unix.Statfs(filepath.Join(shared, "books"), &is); err != nil || is.Type != unix.TMPFS_MAGIC {
		t.Errorf("the node does not have what the plugin has mounted: %q %v", got.Output, err)
	}
}
