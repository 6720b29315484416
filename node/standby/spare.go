package standby

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"shoal/internal/durable"
	"shoal/node/volume/treecopy"
)

// unsynced ends the name of a manifest that matches its tree in the page cache, but possibly not after a power cut.
const unsynced = ".unsynced"

var errPinned = errors.New("a backup or an export is still reading the older generation of the copy: wait for it, " +
	"or stop it")

// sharing says how a round uses the disk. The zero value gives each generation its own files, which a release before
// api.StandbyRoundVersion requires, because it changes the spare generation in place.
type sharing struct {
	shares, expectChanges bool
	// keepFree is treecopy.Target.KeepFree.
	keepFree int64
}

func (s sharing) target(root string) treecopy.Target {
	return treecopy.Target{Root: root, Shared: s.shares, KeepFree: s.keepFree}
}

// retireSpare rejects new readers of the spare generation. It fails if the generation has a reader.
func (k *Keeper) retireSpare(c *replica) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if c.pins[1-c.Newest] > 0 {
		return errPinned
	}
	c.Generations[1-c.Newest] = nil
	return nil
}

// updateSpare prepares the older generation, calls write, and syncs the result. Even if write fails, the trees that it
// has not interrupted keep their manifests. The caller holds busy.
func (k *Keeper) updateSpare(ctx context.Context, c *replica, how sharing, write func() error) error {
	err := k.retireSpare(c)
	if err == nil && c.Shared && !how.shares {
		err = k.dropSpare(c)
	}
	if err != nil {
		return err
	}
	catchUp := how.shares && c.Generations[c.Newest] != nil && !c.CaughtUp
	if err := k.save(c, func(s *state) { s.Shared, s.CaughtUp = how.shares, s.CaughtUp && how.shares }); err != nil {
		return err
	}
	var failed error
	err = treecopy.WriteAndSync(c.dir, func() error {
		if err := os.RemoveAll(filepath.Join(c.dir, deletedDir)); err != nil { // a crash may have left it
			return err
		}
		for i, name := range c.Volumes {
			var err error
			if catchUp {
				err = c.catchUp(ctx, i, how)
			} else {
				err = c.prepareSpare(ctx, i)
			}
			if err != nil {
				return fmt.Errorf("prepare the copy of volume %s: %w", name, err)
			}
		}
		if catchUp {
			if err := k.save(c, func(s *state) { s.CaughtUp = true }); err != nil {
				return err
			}
		}
		failed = write()
		return ctx.Err() // a failover must not wait for the sync
	})
	for i := range c.Volumes {
		if manifest := c.manifest(1-c.Newest, i); err == nil && exists(manifest+unsynced) {
			err = durable.Rename(manifest+unsynced, manifest)
		}
	}
	return cmp.Or(failed, err)
}

// catchUp makes a volume of the older generation equal to the newest, so that no change crosses the network twice.
func (c *replica) catchUp(ctx context.Context, volume int, how sharing) error {
	if err := c.clearManifest(volume); err != nil {
		return err
	}
	tree := c.tree(1-c.Newest, volume)
	if err := os.MkdirAll(tree, 0o755); err != nil {
		return err
	}
	if err := how.target(tree).Share(ctx, c.tree(c.Newest, volume), how.expectChanges); err != nil {
		return err
	}
	return c.inheritManifest(ctx, volume)
}

// clearManifest removes the manifests of a volume of the older generation, before its tree changes.
func (c *replica) clearManifest(volume int) error {
	manifest := c.manifest(1-c.Newest, volume)
	return errors.Join(os.MkdirAll(filepath.Dir(c.tree(1-c.Newest, volume)), 0o701), os.RemoveAll(manifest+unsynced),
		os.RemoveAll(manifest), durable.SyncDir(filepath.Dir(manifest)))
}

// inheritManifest describes a volume of the older generation that equals the newest. The newest generation's manifest
// contains the source's timestamps, so the source need not read unchanged files.
func (c *replica) inheritManifest(ctx context.Context, volume int) error {
	if newest := c.manifest(c.Newest, volume); exists(newest) {
		return os.Link(newest, c.manifest(1-c.Newest, volume)+unsynced)
	}
	return c.rebuildManifest(ctx, volume)
}

func (c *replica) rebuildManifest(ctx context.Context, volume int) error {
	return writeManifest(c.manifest(1-c.Newest, volume)+unsynced, func(w io.Writer) error {
		return treecopy.Rebuild(ctx, c.tree(1-c.Newest, volume), c.tree(c.Newest, volume), c.Key, w)
	})
}

// prepareSpare gives a volume of the older generation a tree and an unsynced manifest, without using the network.
func (c *replica) prepareSpare(ctx context.Context, volume int) error {
	tree, manifest := c.tree(1-c.Newest, volume), c.manifest(1-c.Newest, volume)
	if err := os.RemoveAll(manifest + unsynced); err != nil {
		return err
	}
	if exists(tree) && exists(manifest) {
		return durable.Rename(manifest, manifest+unsynced)
	}
	if err := c.clearManifest(volume); err != nil {
		return err
	}
	if !exists(tree) && c.Generations[c.Newest] != nil {
		if err := seed(ctx, c.tree(c.Newest, volume), tree); err != nil {
			return err
		}
		return c.inheritManifest(ctx, volume)
	}
	if err := os.MkdirAll(tree, 0o755); err != nil {
		return err
	}
	return c.rebuildManifest(ctx, volume)
}

// seed copies a tree. It keeps no partial result, because the rest would then be transferred over the network.
func seed(ctx context.Context, from, to string) error {
	partial := to + durable.TempSuffix
	if err := errors.Join(os.RemoveAll(partial), os.Mkdir(partial, 0o755)); err != nil {
		return err
	}
	stream := pipe(ctx, func(ctx context.Context, w io.Writer) error {
		return treecopy.Send(ctx, w, from, treecopy.Pass{Final: true})
	})
	defer stream.Close()
	if err := treecopy.Receive(stream, partial, io.Discard, &treecopy.Progress{}); err != nil {
		return errors.Join(err, os.RemoveAll(partial))
	}
	return os.Rename(partial, to)
}

// writeManifest replaces a manifest with a new file. After an error, the manifest does not exist.
func writeManifest(path string, write func(io.Writer) error) error {
	if err := os.RemoveAll(path); err != nil {
		return err
	}
	f, err := os.OpenFile(path+durable.TempSuffix, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	if err := errors.Join(write(f), f.Close()); err != nil {
		return err
	}
	return os.Rename(f.Name(), path)
}
