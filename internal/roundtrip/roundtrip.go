// Package roundtrip stores recent round-trip times, so that timeouts can follow them. It never sends a packet.
package roundtrip

import (
	"slices"
	"sync"
	"time"
)

const (
	// Max bounds a measurement. A later response counts as an outage, and is ignored.
	Max = 5 * time.Second
	// Samples is the number of measurements that a Table keeps for each address.
	Samples = 3
	// addressesMax bounds a Table. A full table starts empty again.
	addressesMax = 4096
)

// Table contains the latest round-trip times by address. The zero value is ready for concurrent use.
type Table struct {
	// MaxAge is the time after which an address without new measurements is unknown again. 0 means never.
	MaxAge time.Duration

	mu      sync.Mutex
	entries map[string]entry
}

type entry struct {
	samples []time.Duration
	updated time.Time
}

// Add records a measurement.
func (t *Table) Add(addr string, took time.Duration) {
	if took >= Max {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.entries == nil || len(t.entries) >= addressesMax {
		t.entries = map[string]entry{}
	}
	samples := append(t.samples(addr), took)
	t.entries[addr] = entry{samples[max(0, len(samples)-Samples):], time.Now()}
}

// Shortest returns the round-trip time without brief delays, or 0 if it is unknown.
func (t *Table) Shortest(addr string) time.Duration { return t.pick(addr, slices.Min) }

// Longest is like Shortest, but follows a longer path or a full queue after one measurement.
func (t *Table) Longest(addr string) time.Duration { return t.pick(addr, slices.Max) }

func (t *Table) pick(addr string, choose func([]time.Duration) time.Duration) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	if samples := t.samples(addr); len(samples) > 0 {
		return choose(samples)
	}
	return 0
}

// samples returns the valid measurements. The caller holds mu.
func (t *Table) samples(addr string) []time.Duration {
	if e := t.entries[addr]; t.MaxAge == 0 || time.Since(e.updated) < t.MaxAge {
		return e.samples
	}
	return nil
}
