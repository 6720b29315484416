package volume

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
)

func TestBindVolumeOnSharedFilesystemIsNotLocal(t *testing.T) {
	for _, kind := range []string{"nfs", "nfs4", "cifs", "ceph", "fuse.glusterfs"} {
		b, dir := newBench(t), t.TempDir()
		in := func(path string) string { return filepath.Join(dir, path) }
		for _, path := range []string{"share/db", "share/disk/db", "share2", "late/db"} {
			b.must(os.MkdirAll(in(path), 0o755))
		}
		b.must(errors.Join(os.Symlink("share/db", in("link")), os.Symlink(in("share2"), in("share/out")),
			os.Symlink("loop", in("loop"))))
		b.kernel.host = map[string]string{in("share"): kind, in("share/disk"): "xfs"}
		for name, path := range map[string]string{
			"shared": "share/db", "link": "link", "nested": "share/disk/db", "prefix": "share2", "out": "share/out",
			"loop": "loop", "late": "late/db",
		} {
			bind := options("type", "none", "o", "bind", "device", in(path))
			_, err := b.Create(t.Context(), Spec{Name: name, Options: bind})
			b.must(err)
		}
		check := func(want string) {
			t.Helper()
			if got := fmt.Sprint(b.Inventory().Shared); got != want {
				t.Errorf("%s: the shared volumes are %s, want %s", kind, got, want)
			}
		}
		check("[link out shared]")

		b.kernel.host[in("late")] = kind
		b.use(on("late", "c1"))
		b.use(on("out", "c2"))
		check("[late link shared]")

		b.kernel.host = nil // shoald can start before the host has mounted its shares
		b.open()
		check("[late link shared]")
	}
}

func TestInventoryReportsOrigins(t *testing.T) {
	b := newBench(t)
	plain, err := b.Create(t.Context(), Spec{Name: "plain"})
	b.must(err)
	in, err := b.Receive("moved", nil, "")
	b.must(err)
	b.must(in.Install(t.Context()))
	b.open()
	if got := b.Inventory(); fmt.Sprint(got.Prefilled) != "[moved]" || got.Created[1] != plain.CreatedAt.Unix() {
		t.Errorf("%+v", got)
	}
}
