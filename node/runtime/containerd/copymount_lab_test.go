//go:build lab

package containerd

import (
	"archive/tar"
	"bytes"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	shoal "shoal/node/runtime"
	"shoal/node/runtime/runtimetest"
)

// TestCopyNeverDetachesAMount copies each kind of file over each kind of mount point of a running container.
func TestCopyNeverDetachesAMount(t *testing.T) {
	b := newBench(t)
	file, dir := filepath.Join(t.TempDir(), "db"), t.TempDir()
	b.must(os.WriteFile(file, []byte("on the host"), 0o600))
	c := b.spec("run")
	c.Mounts = []shoal.Mount{
		{Type: "bind", Source: file, Target: "/app.db"}, {Type: "bind", Source: dir, Target: "/dir"},
		{Type: "bind", Source: file, Target: "/parent/nested.db"}, {Type: "tmpfs", Target: "/memory"},
	}
	c.Files = []shoal.File{{Target: "/key", Mode: 0o400, Data: []byte(runtimetest.NewID())}}
	pid := b.start(c)
	waitLog(b, c, "ready")
	before := mountTable(b, pid)
	for _, name := range []string{"app.db", "dir", "parent", "parent/nested.db", "memory", "key"} {
		for _, header := range []tar.Header{
			{Typeflag: tar.TypeReg, Name: name}, {Typeflag: tar.TypeSymlink, Name: name, Linkname: "/etc"},
		} {
			var archive bytes.Buffer
			w := tar.NewWriter(&archive)
			b.must(w.WriteHeader(&header))
			b.must(w.Close())
			err := b.r.WritePath(b.ctx(), shoal.FilePath{Container: c.ID, Path: "/"}, &archive, shoal.WriteOptions{})
			if err == nil || !strings.Contains(err.Error(), "device or resource busy") {
				t.Errorf("type %c over %s: got %v, want EBUSY", header.Typeflag, name, err)
			}
		}
	}
	if after := mountTable(b, pid); after != before {
		t.Errorf("the mounts were\n%s\nand are now\n%s", before, after)
	}
}

func mountTable(b *bench, pid int) string {
	table, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/mountinfo")
	b.must(err)
	return string(table)
}
