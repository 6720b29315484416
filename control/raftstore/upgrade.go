package raftstore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime/debug"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/metadb"
	"github.com/hashicorp/raft-wal/migrate"

	"shoal/control/seal"
	"shoal/internal/durable"
)

// copyBatch is about how many bytes of entries are copied at once.
const copyBatch = 4 << 20

// source is the store of an earlier version, in the clear.
type source struct {
	log       raft.LogStore
	stable    raft.StableStore
	snapshots raft.SnapshotStore
	close     func() error
}

// upgrade seals the log and the snapshots of an earlier version. It completes the copy before it moves it into place,
// so that a crash leaves either the old store or the new one.
func upgrade(dir string, keys *seal.Keys, logger hclog.Logger) error {
	fresh, sealed := filepath.Join(dir, sealedDir+".new"), filepath.Join(dir, sealedDir)
	if err := os.RemoveAll(fresh); err != nil {
		return err
	}
	if _, err := os.Stat(sealed); !errors.Is(err, os.ErrNotExist) {
		return errors.Join(err, removeClear(dir))
	}
	if _, err := os.Stat(filepath.Join(dir, logDir, metadb.FileName)); errors.Is(err, os.ErrNotExist) {
		return nil
	}
	from, err := openClear(dir, logger)
	if err != nil {
		return err
	}
	if err := errors.Join(from.copyTo(fresh, keys, logger), from.close()); err != nil {
		return fmt.Errorf("encrypt the Raft log of an earlier version: %w", err)
	}
	if err := durable.Rename(fresh, sealed); err != nil {
		return err
	}
	return removeClear(dir)
}

// removeClear removes the log and the snapshots that an earlier version wrote in the clear.
func removeClear(dir string) error {
	return errors.Join(os.RemoveAll(filepath.Join(dir, logDir)), os.RemoveAll(filepath.Join(dir, snapshotDir)))
}

// openClear opens the store of an earlier version.
func openClear(dir string, logger hclog.Logger) (*source, error) {
	// The library maps the list of segments into memory. If that file was truncated, reading its end causes a memory
	// fault, which openLog turns into an error.
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	meta := &metadb.BoltMetaDB{}
	log, err := openLog(filepath.Join(dir, logDir), logger, meta)
	if err != nil {
		return nil, err
	}
	snapshots, err := raft.NewFileSnapshotStoreWithLogger(dir, keptSnapshots, logger)
	if err != nil {
		return nil, errors.Join(err, log.Close(), meta.Close())
	}
	return &source{log: log, stable: log, snapshots: snapshots, close: func() error {
		return errors.Join(log.Close(), meta.Close())
	}}, nil
}

// copyTo writes the same content, sealed, to a new store in dir.
func (s *source) copyTo(dir string, keys *seal.Keys, logger hclog.Logger) (err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("%w: copy the log: %v", ErrDamaged, r)
		}
	}()
	to, err := open(dir, keys, logger)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, to.Close()) }()
	if err := migrate.CopyStable(context.Background(), to, s.stable, nil, nil, nil); err != nil {
		return err
	}
	if err := s.copySnapshots(to.snapshots); err != nil {
		return err
	}
	last, err := s.log.LastIndex()
	if err != nil || last == 0 {
		return err
	}
	return migrate.CopyLogs(context.Background(), to, s.log, copyBatch, nil)
}

// copySnapshots copies the snapshots, the oldest first.
func (s *source) copySnapshots(to raft.SnapshotStore) error {
	list, err := s.snapshots.List()
	if err != nil {
		return err
	}
	for i := len(list) - 1; i >= 0; i-- {
		if err := copySnapshot(s.snapshots, to, list[i]); err != nil {
			return fmt.Errorf("copy snapshot %s: %w", list[i].ID, err)
		}
	}
	return nil
}

func copySnapshot(from, to raft.SnapshotStore, about *raft.SnapshotMeta) error {
	_, content, err := from.Open(about.ID)
	if err != nil {
		return err
	}
	defer content.Close()
	_, addresses := raft.NewInmemTransport("") // only encodes addresses, and connects to nothing
	sink, err := to.Create(about.Version, about.Index, about.Term, about.Configuration, about.ConfigurationIndex,
		addresses)
	if err != nil {
		return err
	}
	if _, err := io.Copy(sink, content); err != nil {
		return errors.Join(err, sink.Cancel())
	}
	return sink.Close()
}
