package raftnode

import (
	"sync"

	"github.com/hashicorp/raft"
)

// The newest entries stay in memory, so that the leader need not read them from disk for its followers: at most
// cachedEntries, and cachedBytes of data.
const (
	cachedEntries = 512
	cachedBytes   = 32 << 20
)

// logStore is the log on disk.
type logStore interface {
	raft.LogStore
	raft.MonotonicLogStore
}

// logCache keeps the newest entries of the log in memory. The library's own cache has no limit in bytes.
type logCache struct {
	logStore
	mu sync.Mutex
	// newest has no gaps. bytes is how much data its entries hold.
	newest []*raft.Log
	bytes  int
	// last is the index of the entry that was stored last. grown is closed when it changes, and is nil without waiters.
	last  uint64
	grown chan struct{}
	// writeErr is the result of the last append.
	writeErr error
}

// lastWriteError returns the error of the last append, or nil if it succeeded.
func (c *logCache) lastWriteError() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.writeErr
}

// grownBeyond returns a channel that is closed when the next entry is stored. The channel is already closed if an entry
// after index was stored.
func (c *logCache) grownBeyond(index uint64) <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.last > index {
		closed := make(chan struct{})
		close(closed)
		return closed
	}
	if c.grown == nil {
		c.grown = make(chan struct{})
	}
	return c.grown
}

// StoreLog implements raft.LogStore.
func (c *logCache) StoreLog(l *raft.Log) error { return c.StoreLogs([]*raft.Log{l}) }

// StoreLogs implements raft.LogStore.
func (c *logCache) StoreLogs(logs []*raft.Log) error {
	err := c.logStore.StoreLogs(logs)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.writeErr = err
	if err != nil {
		return err
	}
	for _, l := range logs {
		if n := len(c.newest); n > 0 && c.newest[n-1].Index+1 != l.Index {
			c.newest, c.bytes = nil, 0
		}
		c.newest, c.bytes = append(c.newest, l), c.bytes+len(l.Data)
		c.last = l.Index
	}
	if c.grown != nil {
		close(c.grown)
		c.grown = nil
	}
	for len(c.newest) > cachedEntries || c.bytes > cachedBytes {
		c.bytes -= len(c.newest[0].Data)
		c.newest[0] = nil // the array may stay in use for long
		c.newest = c.newest[1:]
	}
	return nil
}

// GetLog implements raft.LogStore.
func (c *logCache) GetLog(index uint64, out *raft.Log) error {
	c.mu.Lock()
	if len(c.newest) > 0 && index >= c.newest[0].Index && index-c.newest[0].Index < uint64(len(c.newest)) {
		*out = *c.newest[index-c.newest[0].Index]
		c.mu.Unlock()
		return nil
	}
	c.mu.Unlock()
	return c.logStore.GetLog(index, out)
}

// DeleteRange implements raft.LogStore.
func (c *logCache) DeleteRange(from, to uint64) error {
	c.mu.Lock()
	c.newest, c.bytes = nil, 0
	c.mu.Unlock()
	return c.logStore.DeleteRange(from, to)
}
