package socklb

import (
	"sync"

	"shoal/overlay/bpffs"
)

// connection is an entry of the map of connections, by the cookie of its socket.
type connection struct {
	socket uint64
	flow   programFlow
}

// sharedRead lets callers share one look at the connections, which takes as long for one namespace as for all. The zero
// value is ready.
type sharedRead struct {
	mu   sync.Mutex
	next *look         // the one that has not begun yet, nil if nobody waits for it
	last chan struct{} // closed when the look before the next one has ended
}

type look struct {
	done  chan struct{}
	found []connection
	err   error
}

// connectionsNow returns the connections of all namespaces, as a look found them that began after the call.
func (h *hooks) connectionsNow() ([]connection, error) {
	return h.shared.get(func() (found []connection, err error) {
		err = bpffs.ReadAll(h.programs.Connections, func(socket uint64, f programFlow) {
			found = append(found, connection{socket, f})
		})
		return found, err
	})
}

// get returns what read returned in a call that began after this one.
func (s *sharedRead) get(read func() ([]connection, error)) ([]connection, error) {
	s.mu.Lock()
	l := s.next
	if l != nil {
		s.mu.Unlock()
		<-l.done
		return l.found, l.err
	}
	l = &look{done: make(chan struct{})}
	before := s.last
	s.next, s.last = l, l.done
	s.mu.Unlock()
	defer close(l.done)
	if before != nil {
		<-before
	}
	s.mu.Lock()
	s.next = nil // whoever comes from now on needs a later look
	s.mu.Unlock()
	l.found, l.err = read()
	return l.found, l.err
}
