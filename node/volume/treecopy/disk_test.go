package treecopy

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"shoal/test/framework/need"
)

// mountXFS returns an empty file system of 300 MB, whose image is on a tmpfs of the given size.
func mountXFS(t *testing.T, space string) string {
	need.Root(t)
	backing, disk := t.TempDir(), t.TempDir()
	need.Feature(t, "xfs", unix.Mount("tmpfs", backing, "tmpfs", 0, "size="+space))
	t.Cleanup(func() { must(t, unix.Unmount(backing, unix.MNT_DETACH)) })
	shell(t, backing, "truncate -s 300M image; mkfs.xfs -q image", "mkfs.xfs")
	need.Feature(t, "xfs", exec.Command("mount", "-o", "loop", filepath.Join(backing, "image"), disk).Run())
	t.Cleanup(func() { must(t, unix.Unmount(disk, unix.MNT_DETACH)) })
	return disk
}

func TestACLsSurviveCopiesToAndFromXFS(t *testing.T) {
	disk, source := mountXFS(t, "300m"), everything(t)
	moved, imported, back := filepath.Join(disk, "moved"), filepath.Join(disk, "imported"), t.TempDir()
	must(t, os.Mkdir(moved, 0o755), os.Mkdir(imported, 0o755))
	(&copier{t: t, source: source, target: moved}).pass(t, true)
	// An archive from XFS contains both names of each ACL.
	archive := shell(t, moved, "tar --xattrs --xattrs-include='*' --format=pax --sparse -c .", "tar")
	must(t, importAll(t, bytes.NewReader(archive), imported))
	(&copier{t: t, source: imported, target: back}).pass(t, true)
	mustEqual(t, source, back)
}

// Another process, such as containerd, can sync the file system during a copy, and then receives the error first.
func TestSyncReportsAnErrorThatAnotherProcessReceived(t *testing.T) {
	disk := mountXFS(t, "80m")
	err := WriteAndSync(disk, func() error {
		must(t, os.WriteFile(filepath.Join(disk, "file"), noise(1, 32<<20), 0o600))
		if err := WriteAndSync(disk, func() error { return nil }); err == nil {
			t.Fatal("the disk accepted more data than its image can store")
		}
		return nil
	})
	if !errors.Is(err, unix.EIO) && !errors.Is(err, unix.ENOSPC) {
		t.Errorf("the copy has lost data, and the sync returned %v", err)
	}
}
