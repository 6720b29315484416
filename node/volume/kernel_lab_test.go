//go:build lab

package volume

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/go-git/go-billy/v5"
	nfs "github.com/willscott/go-nfs"
	"github.com/willscott/go-nfs/helpers"
	"github.com/willscott/go-nfs/helpers/memfs"
	"golang.org/x/sys/unix"

	"shoal/test/framework/need"
)

// newLab returns a store on this machine's kernel.
func newLab(t *testing.T) *bench {
	if os.Getuid() != 0 {
		need.Feature(t, "root", errors.New("not root"))
	}
	b := newBench(t)
	b.cfg.Kernel = &Machine{}
	b.local.kernel = b.cfg.Kernel
	t.Cleanup(func() {
		if left, err := b.cfg.Kernel.MountsBelow(b.dir); err != nil || len(left) > 0 {
			err = errors.Join(err, UnmountBelow(context.Background(), b.cfg.Kernel, b.dir))
			t.Errorf("still mounted: %q %v", left, err)
		}
	})
	return b
}

// TestLabMounts mounts what Docker's driver local mounts: memory, a directory, a part of a volume.
func TestLabMounts(t *testing.T) {
	b := newLab(t)
	disk := t.TempDir()
	write(t, filepath.Join(disk, "file"), "from the disk")
	memory, bound := on("memory", "c"), on("disk", "c")
	memory.Options = options("type", "tmpfs", "device", "tmpfs", "o", "size=1m,uid=472,mode=750")
	bound.Options = options("type", "none", "device", disk, "o", "bind,ro")
	var fs unix.Statfs_t
	path := b.use(memory)
	b.must(unix.Statfs(path, &fs))
	if info, err := os.Stat(path); err != nil || fs.Blocks*uint64(fs.Bsize) != 1<<20 || info.Mode().Perm() != 0o750 {
		t.Errorf("memory of %d blocks, %v: %v", fs.Blocks, info.Mode(), err)
	}
	path = b.use(bound)
	if raw, err := os.ReadFile(filepath.Join(path, "file")); err != nil || string(raw) != "from the disk" {
		t.Errorf("read %q: %v", raw, err)
	}
	if err := os.WriteFile(filepath.Join(path, "new"), nil, 0o600); !errors.Is(err, unix.EROFS) {
		t.Errorf("written to a read-only volume: %v", err)
	}
	part := on("memory", "c")
	part.Subpath, part.Target = "a/b", "/b"
	write(t, filepath.Join(b.use(part), "deep"), "")
	if !exists(filepath.Join(b.data("memory"), "a/b/deep")) {
		t.Error("a subpath is not a part of the volume")
	}
	busy, err := os.Open(b.data("memory")) // an unmount must not wait for it
	b.must(err)
	defer busy.Close()
	b.must(b.Unmount(t.Context(), "taskc"))
	if exists(filepath.Join(b.data("disk"), "file")) || exists(filepath.Join(b.data("memory"), "a")) {
		t.Error("still mounted")
	}
	b.use(bound)
	b.must(b.Release(t.Context(), "c", true))
	b.must(b.Remove(t.Context(), "disk", false))
	if !exists(filepath.Join(disk, "file")) {
		t.Error("the directory was emptied with the volume")
	}
}

// changing is a file system that accepts changes of owner, mode and time. The kernel sends them with each new file.
type changing struct{ billy.Filesystem }

func (changing) Chmod(string, os.FileMode) error            { return nil }
func (changing) Lchown(string, int, int) error              { return nil }
func (changing) Chown(string, int, int) error               { return nil }
func (changing) Chtimes(string, time.Time, time.Time) error { return nil }

// TestLabNFS: two nodes see one volume on a server, and none of its data is in a directory of theirs.
func TestLabNFS(t *testing.T) {
	one, two := newLab(t), newLab(t)
	var none error
	if errors.Is(unix.Mount("x", t.TempDir(), "nfs", 0, ""), unix.ENODEV) { // any other error comes from NFS
		none = errors.New("this kernel has no NFS")
	}
	need.Feature(t, "nfs", none)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	one.must(err)
	files, served := memfs.New(), make(chan struct{})
	first, err := files.Create("first") // its root is there once it has a file
	one.must(err)
	one.must(first.Close())
	go func() {
		defer close(served)
		_ = nfs.Serve(l, helpers.NewCachingHandler(helpers.NewNullAuthHandler(changing{files}), 1024))
	}()
	t.Cleanup(func() { l.Close(); <-served })
	u, port := on("data", "c"), l.Addr().(*net.TCPAddr).Port
	u.Options = options("type", "nfs", "device", ":/mount", "o", fmt.Sprintf(
		"addr=127.0.0.1,port=%d,mountport=%[1]d,nfsvers=3,proto=tcp,mountproto=tcp,nolock,noacl", port))
	write(t, filepath.Join(one.use(u), "file"), "from the first node")
	raw, err := os.ReadFile(filepath.Join(two.use(u), "file"))
	if err != nil || string(raw) != "from the first node" {
		t.Errorf("the second node reads %q: %v", raw, err)
	}
	for _, b := range []*bench{one, two} {
		b.must(b.Unmount(t.Context(), u.Task))
		if exists(filepath.Join(b.data("data"), "file")) {
			t.Error("the data are in a directory of the node")
		}
	}
}

// TestLabMountsBelow finds mounts by any path of their directory, and tells those whose program has ended.
func TestLabMountsBelow(t *testing.T) {
	b := newLab(t)
	_ = exec.Command("modprobe", "fuse").Run() // it may be a part of the kernel
	device, err := os.OpenFile("/dev/fuse", os.O_RDWR, 0)
	need.Feature(t, "fuse", err)
	dir, link := t.TempDir(), filepath.Join(t.TempDir(), "link")
	b.must(os.Symlink(dir, link))
	memory, served := filepath.Join(dir, "memory"), filepath.Join(dir, "served")
	b.must(os.Mkdir(memory, 0o755))
	b.must(os.Mkdir(served, 0o755))
	m := &Machine{}
	t.Cleanup(func() {
		for _, path := range []string{memory, served} {
			if err := m.Unmount(context.Background(), path); err != nil {
				t.Error(err)
			}
		}
	})
	b.must(m.Mount(t.Context(), "tmpfs", memory, "tmpfs", ""))
	options := fmt.Sprintf("fd=%d,rootmode=40000,user_id=0,group_id=0", device.Fd())
	b.must(unix.Mount("shelf", served, "fuse.shelf", 0, options))
	b.must(device.Close())
	if _, err := os.Stat(served); !errors.Is(err, unix.ENOTCONN) {
		t.Errorf("without its program the file system answers %v", err)
	}
	all, err := m.MountsBelow(link)
	b.must(err)
	dead, err := m.ServedBelow(link)
	b.must(err)
	if !slices.Equal(all, []string{served, memory}) || !slices.Equal(dead, []string{served}) {
		t.Errorf("mounted %q, served %q", all, dead)
	}
	if none, err := m.MountsBelow(filepath.Join(dir, "none")); err != nil || len(none) > 0 {
		t.Errorf("below a directory that is not there: %q %v", none, err)
	}
}
