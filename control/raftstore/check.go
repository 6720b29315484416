package raftstore

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/segment"
)

// check compares the store with what must be on disk. A power cut may cut off entries that were not acknowledged yet;
// anything else that is missing is damage.
func (s *Store) check() error {
	last, err := s.LastIndex()
	if err != nil {
		return err
	}
	synced, err := s.wal.GetUint64(syncedKey)
	if err != nil {
		return err
	}
	proven, err := s.provenSynced()
	if err != nil {
		return err
	}
	if synced = max(synced, proven); last < synced {
		return fmt.Errorf("%w: the log ends at entry %d, but entry %d was written to disk", ErrDamaged, last, synced)
	}
	from, err := s.checkSnapshots(last)
	if err != nil {
		return err
	}
	for index := from + 1; index <= last; index++ {
		if err := s.get(index, new(raft.Log)); err != nil {
			return fmt.Errorf("%w: the snapshot ends at entry %d and the log at entry %d: %w",
				ErrDamaged, from, last, err)
		}
	}
	return nil
}

// checkSnapshots returns the last entry of the newest readable snapshot, 0 without one. If newer snapshots are
// damaged, the log must reach as far as they did.
func (s *Store) checkSnapshots(last uint64) (index uint64, err error) {
	newest, err := s.newestSnapshot()
	if err != nil {
		return 0, err
	}
	list, err := s.snapshots.List()
	if err != nil {
		return 0, err
	}
	for _, about := range list {
		_, content, err := s.snapshots.Open(about.ID)
		if err != nil {
			s.logger.Warn("failed to open a damaged snapshot", "snapshot", about.ID, "error", err)
			continue
		}
		if err := content.Close(); err != nil {
			return 0, err
		}
		index = about.Index
		break
	}
	if index < newest && last < newest {
		return 0, fmt.Errorf("%w: the snapshot at entry %d in %s is unreadable, and the log ends at entry %d",
			ErrDamaged, newest, s.dir, last)
	}
	return index, nil
}

// newestSnapshot returns the last entry of the newest snapshot that was ever complete, readable or not. It is part of
// the directory's name: TERM-INDEX-TIME.
func (s *Store) newestSnapshot() (newest uint64, err error) {
	found, err := os.ReadDir(filepath.Join(s.dir, snapshotDir))
	if err != nil {
		return 0, err
	}
	for _, e := range found {
		var term, index, at uint64
		if n, err := fmt.Sscanf(e.Name(), "%d-%d-%d", &term, &index, &at); n != 3 || err != nil ||
			strings.HasSuffix(e.Name(), ".tmp") {
			continue
		}
		newest = max(newest, index)
	}
	return newest, nil
}

// provenSynced searches the segment that the log appends to for entries that record what was on disk before them. It
// reads the file itself, because the library ignores all entries after a damaged one.
func (s *Store) provenSynced() (synced uint64, err error) {
	info, ok := s.meta.activeSegment()
	if !ok {
		return 0, nil
	}
	f, err := os.Open(filepath.Join(s.dir, logDir, segment.FileName(info)))
	if errors.Is(err, os.ErrNotExist) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	defer f.Close()
	window := make([]byte, 0, 1<<20)
	for {
		n, err := io.ReadFull(f, window[len(window):cap(window)])
		window = window[:len(window)+n]
		synced = max(synced, syncedIn(window))
		if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
			return synced, nil
		}
		if err != nil {
			return 0, err
		}
		window = window[:copy(window, window[len(window)-entryHeaderLength+1:])]
	}
}

// syncedIn returns the highest index that any entry in raw records as on disk before it.
func syncedIn(raw []byte) (synced uint64) {
	for {
		at := bytes.Index(raw, []byte(recordMark))
		if at < 0 || len(raw) < at+entryHeaderLength {
			return synced
		}
		synced = max(synced, binary.BigEndian.Uint64(raw[at+entryHeaderLength-8:]))
		raw = raw[at+entryHeaderLength:]
	}
}
