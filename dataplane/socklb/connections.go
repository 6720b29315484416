package socklb

import (
	"sync"

	"shoal/overlay/bpffs"
)

// connection is an entry of the eBPF map connections. Its key is the socket cookie.
type connection struct {
	socket uint64
	flow   bpfFlow
}

// sharedScan lets concurrent callers share one scan of the map connections, because a scan for one namespace takes as
// long as a scan for all namespaces. The zero value is ready to use.
type sharedScan struct {
	mu   sync.Mutex
	next *scan         // the scan that has not started yet, or nil if no caller is waiting
	last chan struct{} // closed when the most recently created scan has ended
}

type scan struct {
	done  chan struct{}
	found []connection
	err   error
}

// scanConnections returns the connections of all namespaces, from a scan that started after the call.
func (h *hooks) scanConnections() ([]connection, error) {
	return h.scans.get(func() (found []connection, err error) {
		err = bpffs.ReadAll(h.objects.Connections, func(socket uint64, f bpfFlow) {
			found = append(found, connection{socket, f})
		})
		return found, err
	})
}

// get returns the result of a call of read that started after get was called.
func (s *sharedScan) get(read func() ([]connection, error)) ([]connection, error) {
	s.mu.Lock()
	pending := s.next
	if pending != nil {
		s.mu.Unlock()
		<-pending.done
		return pending.found, pending.err
	}
	pending = &scan{done: make(chan struct{})}
	previous := s.last
	s.next, s.last = pending, pending.done
	s.mu.Unlock()
	defer close(pending.done)
	if previous != nil {
		<-previous
	}
	s.mu.Lock()
	s.next = nil // later callers need a later scan
	s.mu.Unlock()
	pending.found, pending.err = read()
	return pending.found, pending.err
}
