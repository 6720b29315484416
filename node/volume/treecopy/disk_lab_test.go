//go:build lab

package treecopy

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"shoal/test/framework/lab"
	"shoal/test/framework/need"
)

// mountDisk returns an empty file system of 300 MB, whose image is on a tmpfs of the given size.
func mountDisk(t *testing.T, kind, space string) string {
	need.Root(t)
	need.Feature(t, kind, lab.HaveDisk(kind))
	backing, disk := t.TempDir(), t.TempDir()
	must(t, unix.Mount("tmpfs", backing, "tmpfs", 0, "size="+space))
	t.Cleanup(func() { must(t, unix.Unmount(backing, unix.MNT_DETACH)) })
	shell(t, backing, "truncate -s 300M image; mkfs."+kind+" -q image; mount -o loop image "+disk)
	t.Cleanup(func() { must(t, unix.Unmount(disk, unix.MNT_DETACH)) })
	return disk
}

func TestLabACLsSurviveCopiesToAndFromXFS(t *testing.T) {
	disk, source := mountDisk(t, "xfs", "300m"), everything(t)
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
func TestLabSyncReportsAnErrorThatAnotherProcessReceived(t *testing.T) {
	disk := mountDisk(t, "xfs", "80m")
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
