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

// closedInterval is how often connections whose socket is gone are looked for. They are removed at the second look.
const closedInterval = 5 * time.Minute

// closed finds the connections whose end the program release has missed. The kernel does not call it for the TCP
// connections below MPTCP, and nobody is called while the program is detached.
type closed struct {
	mu       sync.Mutex
	last     time.Time
	suspects map[uint64]bool // connections without a socket at the last look, by the socket's cookie
}

// sweep looks for such connections and removes them, unless it has done so during the last closedInterval.
func (c *closed) sweep(h *hooks, now time.Time) error {
	if !c.mu.TryLock() {
		return nil // another caller does it
	}
	defer c.mu.Unlock()
	if now.Sub(c.last) < closedInterval {
		return nil
	}
	c.last = now
	before := c.suspects
	var err error
	if c.suspects, err = h.withoutSocket(); err != nil {
		return fmt.Errorf("find closed connections: %w", err)
	}
	for socket := range c.suspects {
		if !before[socket] { // a program may be about to connect
			continue
		}
		if failed := h.programs.Connections.Delete(socket); !errors.Is(failed, ebpf.ErrKeyNotExist) {
			err = errors.Join(err, failed)
		}
		delete(c.suspects, socket)
	}
	return err
}

// withoutSocket returns the connections of sockets that are not connected, by the socket's cookie.
func (h *hooks) withoutSocket() (map[uint64]bool, error) {
	connections, err := h.connectionsNow()
	if err != nil {
		return nil, err
	}
	left := map[uint64]bool{}
	for _, c := range connections {
		left[c.socket] = true
	}
	if len(left) == 0 {
		return left, nil
	}
	var paths []string
	err = bpffs.ReadAll(h.programs.Paths, func(_ uint64, p programPath) { paths = append(paths, p.String()) })
	for _, path := range paths {
		sockets, failed := sockdiag.Connected(path, unix.IPPROTO_TCP, unix.IPPROTO_UDP)
		if failed != nil && !errors.Is(failed, fs.ErrNotExist) { // or else the task has just ended
			err = errors.Join(err, failed)
		}
		for _, socket := range sockets {
			delete(left, socket.Cookie)
		}
	}
	if err != nil { // left may have connections of the namespaces that could not be read
		return nil, err
	}
	return left, nil
}
