// Package nsmonitor reports the network namespaces whose configuration may have changed. It subscribes to the kernel's
// notifications for links, addresses, routes, routing rules, neighbors, traffic control filters and nftables. On
// request, it also notices IPsec policies and learned path MTUs. The kernel sends no notifications for most
// sysctls, so the package reads the sysctls that the caller lists.
//
// Notifications wait in their sockets until the caller asks for them. An unchanged namespace therefore costs no system
// call, and the package needs no goroutine.
//
// The package never changes a namespace, and does not report what changed or which process changed it.
package nsmonitor

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"shoal/overlay/netns"
)

// Monitor watches a set of namespaces. The empty path is the process's own namespace. The zero value watches no
// namespace and is ready to use. The methods are safe for concurrent use.
type Monitor struct {
	// SysctlInterval is the shortest time between two reads of a namespace's sysctls, unless it has another change.
	SysctlInterval time.Duration
	// Underlays lists the namespaces in which IPsec policies and learned path MTUs are watched too.
	Underlays []string

	mu      sync.Mutex
	epoll   int // valid while watches is not nil
	watches map[string]*watch
	sockets map[int32]*watch // by file descriptor
}

// Changed returns the namespaces that may have changed since the previous call, in no particular order. The argument
// lists all namespaces to watch from now on. Its values are the sysctls to compare, as paths below /proc/sys.
//
// A namespace counts as changed in the first call that lists it. A namespace that cannot be watched counts as changed
// in every call, and the error gives the reason.
//
// The kernel does not announce that a namespace's path was unmounted. The Monitor notices it only for a namespace with
// sysctls or with another change.
//
// A watch keeps its namespace alive. Call Forget when a namespace is deleted, and Close at the end.
func (m *Monitor) Changed(namespaces map[string][]string) (changed []string, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	err = m.receive()
	for path := range m.watches {
		if _, wanted := namespaces[path]; !wanted {
			m.remove(path)
		}
	}
	for path, sysctls := range namespaces {
		notified, watchErr := m.check(path, sysctls)
		if watchErr != nil {
			m.remove(path)
			err = errors.Join(err, fmt.Errorf("watch network namespace %q: %w", path, watchErr))
		}
		if notified || watchErr != nil {
			changed = append(changed, path)
		}
	}
	return changed, err
}

// check reports whether a namespace has changed, and starts to watch it if necessary.
func (m *Monitor) check(path string, sysctls []string) (changed bool, err error) {
	w := m.watches[path]
	if w != nil && !w.notified && len(sysctls) == 0 {
		return false, nil
	}
	if w == nil || w.isReplaced() {
		m.remove(path)
		if w, err = m.add(path); err != nil {
			return true, err
		}
	}
	if !w.notified && time.Since(w.readAt) < m.SysctlInterval {
		return false, nil
	}
	values, err := w.files.Read(sysctls, func(f func() error) error { return netns.Do(path, f) })
	changed = w.notified || !slices.Equal(values, w.sysctls)
	w.notified, w.sysctls, w.readAt = false, values, time.Now()
	return changed, err
}

// receive reads the waiting notifications. If that fails, it marks every namespace as changed.
func (m *Monitor) receive() error {
	if len(m.sockets) == 0 {
		return nil
	}
	events := make([]unix.EpollEvent, len(m.sockets))
	ready, err := unix.EpollWait(m.epoll, events, 0) // without a timeout, the call is never interrupted
	if err != nil {
		for _, w := range m.watches {
			w.notified = true
		}
		return fmt.Errorf("poll the sockets: %w", err)
	}
	for _, event := range events[:ready] {
		m.sockets[event.Fd].receive(int(event.Fd))
	}
	return nil
}

func (m *Monitor) add(path string) (*watch, error) {
	if m.watches == nil {
		epoll, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
		if err != nil {
			return nil, fmt.Errorf("create an epoll instance: %w", err)
		}
		m.epoll, m.watches, m.sockets = epoll, map[string]*watch{}, map[int32]*watch{}
	}
	w, err := openWatch(path, slices.Contains(m.Underlays, path))
	if err != nil {
		return nil, err
	}
	m.watches[path] = w
	for fd := range w.sockets {
		m.sockets[int32(fd)] = w
		event := unix.EpollEvent{Events: unix.EPOLLIN, Fd: int32(fd)}
		if err := unix.EpollCtl(m.epoll, unix.EPOLL_CTL_ADD, fd, &event); err != nil {
			return nil, fmt.Errorf("add a socket to the epoll instance: %w", err)
		}
	}
	return w, nil
}

func (m *Monitor) remove(path string) {
	w := m.watches[path]
	if w == nil {
		return
	}
	for fd := range w.sockets {
		// Closing is not enough: a child process has a copy of the socket until it calls exec. The call fails only
		// for a socket that was never added.
		_ = unix.EpollCtl(m.epoll, unix.EPOLL_CTL_DEL, fd, nil)
		delete(m.sockets, int32(fd))
	}
	w.close()
	delete(m.watches, path)
}

// Forget stops watching a namespace until Changed lists it again.
func (m *Monitor) Forget(path string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.remove(path)
}

// Close stops watching all namespaces. The Monitor can be used again.
func (m *Monitor) Close() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.watches == nil {
		return
	}
	for path := range m.watches {
		m.remove(path)
	}
	_ = unix.Close(m.epoll) // Linux releases the descriptor even after an error
	m.watches, m.sockets = nil, nil
}
