package treecopy

import (
	"fmt"
	"io"

	"github.com/docker/go-units"
	"golang.org/x/sys/unix"
)

const (
	// A copy leaves 5% of a file system free, but not more than reserveMax. The node's own state and its other volumes
	// are usually on the same file system.
	reserveMax = 1 << 30
	// checkBytes is how much data is written between two checks of the free space.
	checkBytes = 4 << 20
	// inodeBytes is the space that is assumed for a file without its content.
	inodeBytes = 4 << 10
)

// CheckSpace returns an error that wraps unix.ENOSPC unless the file system of dir has room for a copy of this size.
func CheckSpace(dir string, need Usage) error { return checkSpace(dir, need, 0) }

// Reserve returns the bytes that every copy leaves free on a file system of the given size.
func Reserve(size int64) int64 { return min(size/20, reserveMax) }

func checkSpace(dir string, need Usage, keepFree int64) error {
	var fs unix.Statfs_t
	if err := unix.Statfs(dir, &fs); err != nil {
		return fmt.Errorf("read the free disk space: %w", err)
	}
	free, reserve := int64(fs.Bavail)*fs.Bsize, max(Reserve(int64(fs.Blocks)*fs.Bsize), keepFree)
	if fs.Blocks > 0 && need.Allocated == 0 && free < reserve {
		return fmt.Errorf("%w: the disk has only %s free", unix.ENOSPC, units.HumanSize(float64(free)))
	}
	if fs.Blocks > 0 && need.Allocated > free-reserve {
		return fmt.Errorf("%w: the copy needs %s, and the disk has %s free, of which %s is kept in reserve",
			unix.ENOSPC, units.HumanSize(float64(need.Allocated)), units.HumanSize(float64(free)),
			units.HumanSize(float64(reserve)))
	}
	// Btrfs allocates inodes on demand and reports none.
	if fs.Files > 0 && need.Files > int64(fs.Ffree) {
		return fmt.Errorf("%w: the copy needs %d inodes, and the disk has %d free", unix.ENOSPC, need.Files, fs.Ffree)
	}
	return nil
}

// spaceGuard stops a copy before it fills the file system.
type spaceGuard struct {
	dir      string
	keepFree int64
	// allowed is how many bytes may be written before the next check.
	allowed int
}

func (g *spaceGuard) use(bytes int) error {
	if g.allowed -= bytes; g.allowed >= 0 {
		return nil
	}
	g.allowed = checkBytes
	if checkSpace(g.dir, Usage{Allocated: checkBytes, Files: checkBytes / inodeBytes}, g.keepFree) != nil {
		return fmt.Errorf("%w: the disk is nearly full", unix.ENOSPC)
	}
	return nil
}

// Guard returns a writer for a file in dir that fails before it fills the file system.
func Guard(file io.Writer, dir string) io.Writer { return &guardedWriter{file, spaceGuard{dir: dir}} }

type guardedWriter struct {
	file  io.Writer
	space spaceGuard
}

// Write implements io.Writer.
func (w *guardedWriter) Write(data []byte) (int, error) {
	if err := w.space.use(len(data)); err != nil {
		return 0, err
	}
	return w.file.Write(data)
}

// WriteAndSync calls write, and then writes all data of the file system that contains dir to the disk.
//
// It opens dir first. syncfs(2) reports the write errors that occurred since its descriptor was opened, but an earlier
// error only if no other process has received it.
func WriteAndSync(dir string, write func() error) error {
	fd, err := unix.Open(dir, openDirFlags, 0)
	if err != nil {
		return fmt.Errorf("open %s: %w", dir, err)
	}
	defer unix.Close(fd)
	if err := write(); err != nil {
		return err
	}
	if err := unix.Syncfs(fd); err != nil {
		return fmt.Errorf("sync the file system of %s: %w", dir, err)
	}
	return nil
}
