// Package denials keeps a node's log of the connections that network policy has denied, or would have denied in watch
// mode. Entries name services instead of tasks, so they remain meaningful after a task is replaced. The log is bounded,
// and a cache file preserves it across restarts of the daemon.
//
// The package never reads the kernel. Package netsync collects the connections and identifies their peers.
package denials

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"sync"
	"time"

	"shoal/internal/durable"
)

// Limits of the log. When a limit is reached, the entries that were seen least recently are removed.
const (
	// MaxPerService keeps a port scan against one service from removing the entries of other services.
	MaxPerService = 1000
	MaxServices   = 256
	// Retention is how long an entry stays after its last connection.
	Retention = 30 * 24 * time.Hour
)

// PeerKind says what the other end of a connection is.
type PeerKind string

// The kinds of peers.
const (
	// PeerService has the full name of a service.
	PeerService PeerKind = "service"
	// PeerContainer has the name of a standalone container.
	PeerContainer PeerKind = "container"
	// PeerAddress has an IP address: an external host, a node, or an overlay address without a known owner.
	PeerAddress PeerKind = "address"
	// PeerName has the DNS name that the task resolved before it connected.
	PeerName PeerKind = "name"
	// PeerQuery has the name in a DNS query. The entry has no protocol and no port.
	PeerQuery PeerKind = "query"
)

// Key identifies the connections between a service and one peer.
type Key struct {
	// Egress is set if the service was the client, so that shoal.allow.to decided.
	Egress bool `json:",omitempty"`
	// Watch is set if the connections were accepted because of watch mode.
	Watch bool `json:",omitempty"`
	// NetworkID is the network of an inbound connection. It is empty for the gateway bridge.
	NetworkID string `json:",omitempty"`
	PeerKind  PeerKind
	Peer      string
	// Protocol is tcp, udp, sctp, icmp, or the number of another IP protocol. Port is the destination port.
	Protocol string `json:",omitempty"`
	Port     uint16 `json:",omitempty"`
}

// Entry counts the connection attempts of one Key.
type Entry struct {
	Key
	Count uint64
	// First and Last are the times at which the node collected the first and the last attempt.
	First, Last time.Time
}

// Service is the log of one service.
type Service struct {
	ID, Name string
	// WatchedSince is the time at which this node first had a task of the service in watch mode. It is zero if the
	// service is not in watch mode.
	WatchedSince time.Time `json:",omitzero"`
	// Truncated is set if entries were removed because of MaxPerService.
	Truncated bool `json:",omitempty"`
	// Totals counts all attempts, including those of removed entries.
	Totals Totals
	// Entries are sorted by Last, newest first.
	Entries []Entry `json:",omitempty"`
	Updated time.Time
}

// Totals counts connection attempts and DNS queries by direction and mode.
type Totals struct{ Inbound, InboundWatched, Egress, EgressWatched uint64 }

func (t *Totals) add(e Entry) {
	switch {
	case e.Egress && e.Watch:
		t.EgressWatched += e.Count
	case e.Egress:
		t.Egress += e.Count
	case e.Watch:
		t.InboundWatched += e.Count
	default:
		t.Inbound += e.Count
	}
}

// Log is safe for concurrent use.
type Log struct {
	path string

	mu       sync.Mutex
	services map[string]Service
	unsaved  bool
}

// Open reads the log from its cache file. With an error, it returns an empty log that is ready for use.
func Open(path string) (*Log, error) {
	l := &Log{path: path, services: map[string]Service{}}
	var saved []Service
	err := durable.ReadJSON(path, &saved, func() error { return nil })
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return l, fmt.Errorf("read the log of denied connections: %w", err)
	}
	for _, s := range saved {
		l.services[s.ID] = s
	}
	return l, nil
}

// Add adds the counts of the entries to the log of a service. watched says whether the service is now in watch mode.
func (l *Log) Add(id, name string, watched bool, entries []Entry, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	s := l.services[id]
	if len(entries) == 0 && watched != s.WatchedSince.IsZero() {
		return
	}
	s.ID, s.Name, s.Updated = id, name, now
	if !watched {
		s.WatchedSince = time.Time{}
	} else if s.WatchedSince.IsZero() {
		s.WatchedSince = now
	}
	merged := make(map[Key]Entry, len(s.Entries))
	for _, e := range s.Entries {
		merged[e.Key] = e
	}
	for _, e := range entries {
		s.Totals.add(e)
		old := merged[e.Key]
		merged[e.Key] = Entry{Key: e.Key, Count: old.Count + e.Count, First: cmp.Or(old.First, now), Last: now}
	}
	s.Entries = slices.SortedFunc(maps.Values(merged), compareEntries)
	if len(s.Entries) > MaxPerService {
		s.Entries, s.Truncated = slices.Clone(s.Entries[:MaxPerService]), true
	}
	l.services[id], l.unsaved = s, true
	if len(l.services) > MaxServices {
		oldest := slices.MinFunc(slices.Collect(maps.Values(l.services)),
			func(a, b Service) int { return a.Updated.Compare(b.Updated) })
		delete(l.services, oldest.ID)
	}
}

func compareEntries(a, b Entry) int {
	return cmp.Or(b.Last.Compare(a.Last), cmp.Compare(b.Count, a.Count), cmp.Compare(a.Peer, b.Peer),
		cmp.Compare(a.Protocol, b.Protocol), cmp.Compare(a.Port, b.Port))
}

// Services returns the log, sorted by service ID. The caller must not modify the entries.
func (l *Log) Services() []Service {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.sorted()
}

func (l *Log) sorted() []Service {
	return slices.SortedFunc(maps.Values(l.services), func(a, b Service) int { return cmp.Compare(a.ID, b.ID) })
}

// Save removes the entries that are older than Retention, and writes the cache file if the log has changed. Calls must
// not overlap.
func (l *Log) Save(now time.Time) error {
	services, changed := l.takeUnsaved(now)
	if !changed {
		return nil
	}
	raw, err := json.Marshal(services)
	if err == nil {
		err = durable.WriteCache(l.path, raw)
	}
	if err != nil {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.unsaved = true
		return fmt.Errorf("save the log of denied connections: %w", err)
	}
	return nil
}

// takeUnsaved applies Retention and returns the log, so that a slow disk does not block Add during a network update.
func (l *Log) takeUnsaved(now time.Time) (services []Service, changed bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for id, s := range l.services {
		kept := len(s.Entries)
		for kept > 0 && now.Sub(s.Entries[kept-1].Last) > Retention {
			kept--
		}
		if kept < len(s.Entries) {
			s.Entries = s.Entries[:kept]
			l.services[id], l.unsaved = s, true
		}
	}
	changed, l.unsaved = l.unsaved, false
	return l.sorted(), changed
}
