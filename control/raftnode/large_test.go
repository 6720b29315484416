package raftnode

import (
	"io/fs"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"

	"shoal/control/api"
)

// Segments are created in their full length. With these, a log has at most 1 MiB instead of 512.
func init() { wal.DefaultSegmentSize = 128 << 10 }

// TestLargeEntriesAreBounded: a log of few but large entries is cut like one of many. A manager that comes late has the
// whole state all the same.
func TestLargeEntriesAreBounded(t *testing.T) {
	g := newGroup(t, Config{ElectionTimeout: time.Second}, "a", "b") // a busy machine must not cause an election
	const large, count = 100 << 10, 100                              // ten times what a log may hold
	most, next := int64(0), 0
	for ; next < count; next++ {
		s := service(next)
		s.Spec.Labels = map[string]string{"text": strings.Repeat("x", large)}
		if _, err := g.leader().Propose(g.ctx(), time.Unix(1, 0), []api.Op{api.Create(s)}); err != nil {
			t.Fatal(err)
		}
		most = max(most, g.logBytes("a"), g.logBytes("b"))
	}
	t.Logf("%d KiB were written, the log had %d KiB at most", large*count>>10, most>>10)
	if most > large*count/2 { // a snapshot takes a moment, in which the log goes on
		t.Errorf("the log had %d bytes, want half of what was written at most", most)
	}
	late := g.start("c")
	if err := g.leader().AddVoter(g.ctx(), "c", g.addrs["c"]); err != nil {
		t.Fatal(err)
	}
	if err := late.WaitApplied(g.ctx(), g.propose(g.leader(), next)); err != nil {
		t.Fatal(err)
	}
	g.has(late, 0, next+1)
	g.stop("b")
	g.has(restored(g, "b"), 0, next+1)
}

// logBytes returns the size of a member's log.
func (g *group) logBytes(id string) (bytes int64) {
	g.Helper()
	err := filepath.WalkDir(filepath.Join(g.dir, id), func(path string, e fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".wal") {
			return nil // it has just been deleted
		}
		if info, err := e.Info(); err == nil {
			bytes += info.Size()
		}
		return nil
	})
	if err != nil {
		g.Fatal(err)
	}
	return bytes
}

func entries(from uint64, sizes ...int) (logs []*raft.Log) {
	for i, size := range sizes {
		logs = append(logs, &raft.Log{Index: from + uint64(i), Data: make([]byte, size)})
	}
	return logs
}

// TestMessagesAreBounded: a manager that lags by many large entries gets them in messages that a slow link can carry.
func TestMessagesAreBounded(t *testing.T) {
	for want, sizes := range map[int][]int{0: {}, 1: {99}, 2: {4, 6, 1}, 3: {0, 0, 0}} {
		if got := firstBytes(entries(1, sizes...), 10); len(got) != want {
			t.Errorf("%v: %d entries in the first message, want %d", sizes, len(got), want)
		}
	}
}

// memory is a log that counts what is read from it.
type memory struct {
	*raft.InmemStore
	reads int
}

func (m *memory) GetLog(index uint64, out *raft.Log) error {
	m.reads++
	return m.InmemStore.GetLog(index, out)
}

func (*memory) IsMonotonic() bool { return true }

// TestLogCache: the cache has the newest entries, in bounded memory, and never another entry than the log.
func TestLogCache(t *testing.T) {
	below := &memory{InmemStore: raft.NewInmemStore()}
	c := &logCache{logStore: below}
	store := func(logs []*raft.Log) {
		t.Helper()
		if err := c.StoreLogs(logs); err != nil {
			t.Fatal(err)
		}
	}
	has := func(index uint64, size int, cached bool) {
		t.Helper()
		var l raft.Log
		before := below.reads
		if err := c.GetLog(index, &l); err != nil || l.Index != index || len(l.Data) != size {
			t.Errorf("entry %d is %d with %d bytes: %v", index, l.Index, len(l.Data), err)
		}
		if (below.reads == before) != cached {
			t.Errorf("entry %d was cached: %t", index, !cached)
		}
	}
	for i := range uint64(cachedEntries + 1) {
		store(entries(1+i, 1))
	}
	has(1, 1, false)
	has(2, 1, true)
	has(cachedEntries+1, 1, true)
	store(entries(cachedEntries+2, cachedBytes-1, 1))
	has(cachedEntries+1, 1, false)
	has(cachedEntries+2, cachedBytes-1, true)
	store(entries(cachedEntries+4, cachedBytes+1))
	has(cachedEntries+4, cachedBytes+1, false)
	if err := c.DeleteRange(cachedEntries, cachedEntries+4); err != nil {
		t.Fatal(err)
	}
	store(entries(cachedEntries, 7)) // another leader's
	has(cachedEntries, 7, true)
	if err := c.GetLog(cachedEntries+1, &raft.Log{}); err == nil {
		t.Error("a deleted entry is still there")
	}
}
