package raftstore

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"

	"shoal/control/seal"
)

// recordMark begins every sealed entry in a segment.
const recordMark = "shoal\x00e1"

// notePause is how long after an entry the log records which entries are on disk. If such a recorded entry is missing
// later, the log is damaged. If an entry that was not recorded yet is missing, a power cut may have interrupted its
// write.
const notePause = 500 * time.Millisecond

var syncedKey = []byte("SyncedIndex")

// entries is the log with every entry sealed. It implements raft.LogStore and raft.MonotonicLogStore.
//
// An entry is sealed together with its index, and records which entries were on disk when it was written. So a
// damaged entry is never returned, and if the log ends too early, any later entry that is left reveals it.
type entries struct {
	wal    *wal.WAL
	keys   *seal.Keys
	logger hclog.Logger

	noting sync.Mutex  // held while syncedKey is written or the log is cut
	due    atomic.Bool // saveSyncedIndex will run soon
}

// StoreLog implements raft.LogStore.
func (e *entries) StoreLog(l *raft.Log) error { return e.StoreLogs([]*raft.Log{l}) }

// StoreLogs implements raft.LogStore.
func (e *entries) StoreLogs(logs []*raft.Log) error {
	synced, err := e.wal.LastIndex()
	if err != nil {
		return err
	}
	out := make([]*raft.Log, len(logs))
	for i, l := range logs {
		if out[i], err = e.seal(l, synced); err != nil {
			return err
		}
	}
	if err := e.wal.StoreLogs(out); err != nil {
		return err
	}
	if e.due.CompareAndSwap(false, true) {
		time.AfterFunc(notePause, e.saveSyncedIndex)
	}
	return nil
}

// seal returns the entry as it is on disk: an entry of the same index and term, whose data is the result of place
// followed by the whole entry, sealed.
func (e *entries) seal(l *raft.Log, synced uint64) (*raft.Log, error) {
	var text bytes.Buffer
	if err := (&wal.BinaryCodec{}).Encode(l, &text); err != nil {
		return nil, fmt.Errorf("encode log entry %d: %w", l.Index, err)
	}
	place := entryHeader(l.Index, synced)
	return &raft.Log{Index: l.Index, Term: l.Term, Data: append(place, e.keys.Seal(text.Bytes(), place)...)}, nil
}

// entryHeaderLength is the length of what place returns: the mark, the entry's index and the last index on disk before
// it.
const entryHeaderLength = len(recordMark) + 16

func entryHeader(index, synced uint64) []byte {
	out := binary.BigEndian.AppendUint64([]byte(recordMark), index)
	return binary.BigEndian.AppendUint64(out, synced)
}

func (e *entries) open(data []byte) (*raft.Log, error) {
	if len(data) < entryHeaderLength || string(data[:len(recordMark)]) != recordMark {
		return nil, errors.New("the Raft log entry is not encrypted")
	}
	text, err := e.keys.Open(data[entryHeaderLength:], data[:entryHeaderLength])
	if err != nil {
		return nil, err
	}
	l := new(raft.Log)
	if err := (&wal.BinaryCodec{}).Decode(text, l); err != nil {
		return nil, err
	}
	return l, nil
}

// GetLog implements raft.LogStore. It reports a damaged entry as missing: the leader then sends a snapshot to a
// member that needs the entry.
func (e *entries) GetLog(index uint64, out *raft.Log) error {
	err := e.get(index, out)
	switch {
	case err == nil || errors.Is(err, wal.ErrClosed):
		return err
	case !errors.Is(err, raft.ErrLogNotFound):
		e.logger.Error("failed to read a Raft log entry", "error", err)
	}
	return raft.ErrLogNotFound // unwrapped: Raft compares it
}

func (e *entries) get(index uint64, out *raft.Log) (err error) {
	defer func() { // the library's decoder panics on damaged data
		if r := recover(); r != nil {
			err = fmt.Errorf("%w: log entry %d: %v", ErrDamaged, index, r)
		}
	}()
	var stored raft.Log
	if err := e.wal.GetLog(index, &stored); err != nil {
		return fmt.Errorf("read log entry %d: %w", index, err)
	}
	l, err := e.open(stored.Data)
	if err == nil && l.Index != index {
		err = fmt.Errorf("the Raft log record has the wrong index %d", l.Index)
	}
	if err != nil {
		return fmt.Errorf("%w: log entry %d: %w", ErrDamaged, index, err)
	}
	*out = *l
	return nil
}

// FirstIndex implements raft.LogStore.
func (e *entries) FirstIndex() (uint64, error) { return e.wal.FirstIndex() }

// LastIndex implements raft.LogStore.
func (e *entries) LastIndex() (uint64, error) { return e.wal.LastIndex() }

// IsMonotonic implements raft.MonotonicLogStore.
func (e *entries) IsMonotonic() bool { return e.wal.IsMonotonic() }

// DeleteRange implements raft.LogStore. Before it cuts off the end of the log, it lowers the index recorded by
// saveSyncedIndex.
func (e *entries) DeleteRange(from, to uint64) error {
	e.noting.Lock()
	defer e.noting.Unlock()
	last, err := e.wal.LastIndex()
	if err != nil {
		return err
	}
	if to >= last {
		left := uint64(0)
		if first, err := e.wal.FirstIndex(); err == nil && from > first {
			left = from - 1
		}
		if err := e.wal.SetUint64(syncedKey, left); err != nil {
			return err
		}
	}
	return e.wal.DeleteRange(from, to)
}

// saveSyncedIndex records which entries are on disk.
func (e *entries) saveSyncedIndex() {
	e.noting.Lock()
	defer e.noting.Unlock()
	if !e.due.Swap(false) {
		return
	}
	last, err := e.wal.LastIndex()
	if err == nil {
		err = e.wal.SetUint64(syncedKey, last)
	}
	if err != nil && !errors.Is(err, wal.ErrClosed) {
		e.logger.Error("failed to record the synced index of the Raft log", "error", err)
	}
}

// Close closes the log. Raft must have stopped before.
func (e *entries) Close() error {
	e.saveSyncedIndex()
	return e.wal.Close()
}
