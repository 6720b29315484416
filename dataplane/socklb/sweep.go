package socklb

import (
	"errors"
	"fmt"
	"io/fs"
	"sync"
	"time"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"shoal/dataplane/sockdiag"
	"shoal/overlay/bpffs"
)

// sweepInterval is the time between two searches for orphaned entries. An entry is removed when it is found twice.
const sweepInterval = 5 * time.Minute

// sweeper removes the entries of closed sockets that the eBPF program release has missed from the map connections. The
// kernel does not run that program for the TCP subflows of MPTCP, or while the program is detached.
type sweeper struct {
	mu       sync.Mutex
	last     time.Time
	suspects map[uint64]bool // the orphans of the last sweep
}

// sweep removes orphaned entries, unless it has run during the last sweepInterval.
func (s *sweeper) sweep(h *hooks, now time.Time) error {
	if !s.mu.TryLock() {
		return nil // another caller is sweeping
	}
	defer s.mu.Unlock()
	if now.Sub(s.last) < sweepInterval {
		return nil
	}
	s.last = now
	before := s.suspects
	var err error
	if s.suspects, err = h.orphans(); err != nil {
		return fmt.Errorf("find closed connections: %w", err)
	}
	for socket := range s.suspects {
		if !before[socket] { // connect(2) may still be in progress
			continue
		}
		if failed := h.objects.Connections.Delete(socket); !errors.Is(failed, ebpf.ErrKeyNotExist) {
			err = errors.Join(err, failed)
		}
		delete(s.suspects, socket)
	}
	return err
}

// orphans returns the socket cookies in the map connections that belong to no connected socket.
func (h *hooks) orphans() (map[uint64]bool, error) {
	connections, err := h.scanConnections()
	if err != nil {
		return nil, err
	}
	orphans := map[uint64]bool{}
	for _, c := range connections {
		orphans[c.socket] = true
	}
	if len(orphans) == 0 {
		return orphans, nil
	}
	var paths []string
	err = bpffs.ReadAll(h.objects.Paths, func(_ uint64, p bpfNetnsPath) { paths = append(paths, p.String()) })
	for _, path := range paths {
		sockets, failed := sockdiag.Connected(path, unix.IPPROTO_TCP, unix.IPPROTO_UDP)
		if failed != nil && !errors.Is(failed, fs.ErrNotExist) { // the task may just have ended
			err = errors.Join(err, failed)
		}
		for _, socket := range sockets {
			delete(orphans, socket.Cookie)
		}
	}
	if err != nil { // the result would include the open sockets of unreadable namespaces
		return nil, err
	}
	return orphans, nil
}
