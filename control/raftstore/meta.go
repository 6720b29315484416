package raftstore

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"github.com/hashicorp/raft-wal/types"

	"shoal/internal/durable"
)

const (
	metaFile      = "meta.json"
	segmentSuffix = ".wal"
)

// meta holds the list of the log's segments, and the member's term, vote and syncedKey, in one small file. The file
// changes with elections, full segments and saveSyncedIndex, not with every entry. It implements types.MetaStore.
type meta struct {
	path string
	// grown is signalled when the list of segments has changed.
	grown chan struct{}

	mu      sync.Mutex
	content metaContent
}

type metaContent struct {
	Log    types.PersistentState
	Stable map[string][]byte
}

// Load implements types.MetaStore. If the file is missing although there are segments, it returns an error: the
// library would delete them all.
func (m *meta) Load(dir string) (types.PersistentState, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.path = filepath.Join(dir, metaFile)
	m.content = metaContent{Stable: map[string][]byte{}}
	raw, err := durable.Read(m.path)
	if errors.Is(err, fs.ErrNotExist) {
		return m.content.Log, noSegments(dir, err)
	}
	if err == nil {
		err = json.Unmarshal(raw, &m.content)
	}
	if err != nil {
		return types.PersistentState{}, fmt.Errorf("%w: read the segment list and term in %s: %w",
			ErrDamaged, m.path, err)
	}
	return m.content.Log, nil
}

// noSegments returns an error if the directory has segments although their list is missing.
func noSegments(dir string, missing error) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if strings.HasSuffix(e.Name(), segmentSuffix) {
			return fmt.Errorf("%w: the log's segment list is missing: %w", ErrDamaged, missing)
		}
	}
	return nil
}

// CommitState implements types.MetaStore.
func (m *meta) CommitState(state types.PersistentState) error {
	err := m.change(func(c *metaContent) { c.Log = state })
	select {
	case m.grown <- struct{}{}:
	default:
	}
	return err
}

// GetStable implements types.MetaStore.
func (m *meta) GetStable(key []byte) ([]byte, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.content.Stable[string(key)], nil
}

// SetStable implements types.MetaStore.
func (m *meta) SetStable(key, value []byte) error {
	return m.change(func(c *metaContent) { c.Stable[string(key)] = append([]byte{}, value...) })
}

// metaBytes is the size that the file is padded to, so that it has room for more segments. Raft ends the process if
// it cannot store its term, so that must work on a full disk too. The padding comes first, so that a truncated file
// is no valid JSON.
const metaBytes = 16 << 10

func (m *meta) change(f func(*metaContent)) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	next := metaContent{Log: m.content.Log, Stable: maps.Clone(m.content.Stable)}
	f(&next)
	raw, err := json.Marshal(next)
	if err != nil {
		return err
	}
	raw = append(bytes.Repeat([]byte(" "), max(0, metaBytes-len(raw))), raw...)
	if err := durable.WriteInPlace(m.path, raw); err != nil {
		return err
	}
	m.content = next
	return nil
}

// activeSegment returns the segment that the log appends to, false before there is one.
func (m *meta) activeSegment() (info types.SegmentInfo, ok bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.content.Log.Segments) == 0 {
		return info, false
	}
	return m.content.Log.Segments[len(m.content.Log.Segments)-1], true
}

// Close implements types.MetaStore.
func (m *meta) Close() error { return nil }
