package standby

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/docker/go-units"
	"golang.org/x/sys/unix"

	"shoal/internal/durable"
	"shoal/internal/wait"
	"shoal/node/volume/treecopy"
)

const (
	// The disk is checked before an application that writes fillRate bytes per second could reach the limit, but at
	// most once per diskCheckMin.
	fillRate     = 1 << 30
	diskCheckMin = 500 * time.Millisecond
	// fullRetry is the delay between the rounds that try to remove a copy from a full disk.
	fullRetry = 5 * time.Second
)

// capacity is the bytes or the inodes of a file system. Copies leave keep of them free.
type capacity struct{ free, total, keep int64 }

// lacks reports whether less than the share 1/divisor of keep would be free after a copy has grown. It exempts a copy
// whose size is below 1% of the disk, because losing its protection would gain little space.
func (c capacity) lacks(size, growth, divisor int64) bool {
	return c.total > 0 && size > c.total/100 && c.free-growth < c.keep/divisor
}

// disk is the file system that stores the copies. The zero value never lacks space.
type disk struct{ bytes, inodes capacity }

func (k *Keeper) readDisk() (disk, error) {
	var fs unix.Statfs_t
	if err := unix.Statfs(k.cfg.Volumes.StandbyDir(), &fs); err != nil {
		return disk{}, fmt.Errorf("read the free disk space: %w", err)
	}
	d := disk{
		bytes:  capacity{free: int64(fs.Bavail) * fs.Bsize, total: int64(fs.Blocks) * fs.Bsize},
		inodes: capacity{free: int64(fs.Ffree), total: int64(fs.Files)},
	}
	if limit := int64(k.cfg.DiskLimit); limit > 0 {
		d.bytes.keep, d.inodes.keep = d.bytes.total/100*(100-limit), d.inodes.total/100*(100-limit)
	}
	d.bytes.keep = max(d.bytes.keep, treecopy.Reserve(d.bytes.total))
	return d, nil
}

// exceededBy reports whether the disk is beyond its limit after a copy of the given size has grown.
func (d disk) exceededBy(size, growth treecopy.Usage) bool {
	return d.bytes.lacks(size.Allocated, growth.Allocated, 1) || d.inodes.lacks(size.Files, growth.Files, 1)
}

// isFullWith reports whether half of the space beyond the limit is used, and a copy of the given size must be removed.
func (d disk) isFullWith(size treecopy.Usage) bool {
	return d.bytes.lacks(size.Allocated, 0, 2) || d.inodes.lacks(size.Files, 0, 2)
}

// keepFree returns the bytes that a round must leave free for a copy of the given size.
func (d disk) keepFree(size treecopy.Usage) int64 {
	if size.Allocated > d.bytes.total/100 {
		return d.bytes.keep
	}
	return 0
}

func (d disk) nextCheck() time.Duration {
	return min(max(time.Duration((d.bytes.free-d.bytes.keep)/fillRate)*time.Second, diskCheckMin), wait.ClockCheck)
}

// size returns the size of the newest generation. The caller holds busy or Keeper.mu.
func (c *replica) size() treecopy.Usage {
	if g := c.Generations[c.Newest]; g != nil {
		return g.Usage
	}
	return treecopy.Usage{}
}

// canDropSpare reports whether the copy has a spare generation that nothing needs. The caller holds Keeper.mu.
func (c *replica) canDropSpare() bool {
	return c.damage == nil && c.missing == 0 && c.takers == 0 && c.pins[1-c.Newest] == 0 && exists(c.root(1-c.Newest))
}

// freeSpare deletes the spare generation of a copy on a nearly full disk, and releases busy.
func (k *Keeper) freeSpare(ctx context.Context, c *replica) {
	err := k.dropSpare(c)
	c.busy.Release(1)
	if err == nil {
		k.Wake()
	} else if ctx.Err() == nil {
		k.cfg.Logger.Warn("failed to delete the spare generation of a standby copy", "volumes", c.Volumes, "error", err)
	}
}

// dropSpare deletes the spare generation. It saves the state last, because the disk may be full. The caller holds busy.
func (k *Keeper) dropSpare(c *replica) error {
	if err := k.retireSpare(c); err != nil {
		return err
	}
	if err := c.removeGeneration(1 - c.Newest); err != nil {
		return fmt.Errorf("delete the spare generation: %w", err)
	}
	return k.save(c, func(s *state) { s.Shared, s.CaughtUp = false, false })
}

// removeGeneration leaves either the whole generation or none of it after a crash.
func (c *replica) removeGeneration(generation int) error {
	deleted := filepath.Join(c.dir, deletedDir)
	if exists(c.root(generation)) {
		if err := durable.SetAside(c.root(generation), deleted); err != nil {
			return err
		}
	}
	return os.RemoveAll(deleted)
}

// giveWay deletes the copy's data if the disk is full. The caller has just verified that the source has that data.
func (r *round) giveWay(ctx context.Context) error {
	c := r.c
	r.givingWay.Lock() // deleting one copy may be enough
	defer r.givingWay.Unlock()
	d, err := r.readDisk()
	if err != nil || !d.isFullWith(c.size()) {
		return err
	}
	if err := r.stopReaders(ctx, c); err != nil {
		return err
	}
	if err := r.dropSpare(c); err != nil {
		return err
	}
	if d, err = r.readDisk(); err != nil || !d.isFullWith(c.size()) {
		return err
	}
	r.mu.Lock()
	if c.pins != [2]int{} {
		r.mu.Unlock()
		return fmt.Errorf("%w: the disk is full, and a backup or an export is still reading the copy", unix.ENOSPC)
	}
	size, old := c.size(), c.Newest
	c.Generations, c.Newest = [2]*contents{}, 1-old
	r.mu.Unlock()
	// The state must be saved before the files disappear, or the copy would look damaged. The manifests make room.
	for i := range c.Volumes {
		err = errors.Join(err, os.RemoveAll(c.manifest(old, i)))
	}
	if err := errors.Join(err, r.save(c, func(*state) {}), r.dropSpare(c)); err != nil {
		return err
	}
	r.cfg.Logger.Warn("deleted a standby copy, because the disk is full", "volumes", c.Volumes)
	return fmt.Errorf("%w: the copy of %s was deleted, because the disk was full", unix.ENOSPC,
		units.HumanSize(float64(size.Allocated)))
}

// makeRoom checks that the copy can grow to the given size, and deletes the spare generation if that is necessary.
func (r *round) makeRoom(ctx context.Context, size treecopy.Usage) error {
	err := r.checkSpace(ctx, size)
	if errors.Is(err, unix.ENOSPC) && exists(r.c.root(1-r.c.Newest)) && r.dropSpare(r.c) == nil {
		err = r.checkSpace(ctx, size)
	}
	return err
}

func (r *round) checkSpace(ctx context.Context, size treecopy.Usage) error {
	have, err := r.reusable(ctx)
	if err = errors.Join(err, durable.MkdirAll(r.c.dir, 0o700)); err != nil {
		return err
	}
	d, err := r.readDisk()
	if err != nil {
		return err
	}
	r.keepFree = d.keepFree(size)
	need := treecopy.Usage{Allocated: max(size.Allocated-have.Allocated, 0), Files: max(size.Files-have.Files, 0)}
	if d.exceededBy(size, need) {
		return fmt.Errorf("%w: the copy needs another %s and %d inodes, and the disk has %s free, of which %s must "+
			"remain free", unix.ENOSPC, units.HumanSize(float64(need.Allocated)), need.Files,
			units.HumanSize(float64(d.bytes.free)), units.HumanSize(float64(d.bytes.keep)))
	}
	return treecopy.CheckSpace(r.c.dir, need)
}

// reusable returns the part of the next generation that is already on the disk.
func (r *round) reusable(ctx context.Context) (treecopy.Usage, error) {
	c, spare := r.c, 1-r.c.Newest
	switch {
	case r.shares && c.Generations[c.Newest] != nil:
		return c.size(), nil
	case !exists(c.root(spare)):
		return treecopy.Usage{}, nil
	case c.Generations[spare] != nil:
		return c.Generations[spare].Usage, nil
	}
	return treecopy.Measure(ctx, c.root(spare))
}
