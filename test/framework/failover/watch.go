package failover

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"shoal/overlay/netns"
	"shoal/test/framework/lab"
)

// Change means that a host has taken or released an address.
type Change struct {
	Host  string
	Addr  netip.Addr
	Taken bool
}

// Watch returns the changes of the addresses on all hosts while event runs. It uses the kernel's notifications, so it
// also sees a takeover that is reverted immediately.
func Watch(l *lab.Lab, addrs []netip.Addr, event func() error) (changes []Change, err error) {
	var watchers []*watcher
	for _, h := range l.Hosts() {
		w := &watcher{host: h, held: map[netip.Addr]bool{}}
		for _, addr := range addrs {
			holders, err := Holders(l, addr)
			if err != nil {
				return nil, err
			}
			w.held[addr] = slices.Contains(holders, h)
		}
		if err := netns.Do(h.NamespacePath(), w.subscribe); err != nil {
			return nil, fmt.Errorf("watch the addresses of %s: %w", h.Name, err)
		}
		defer unix.Close(w.socket)
		watchers = append(watchers, w)
	}
	var readers sync.WaitGroup
	done := make(chan struct{})
	for _, w := range watchers {
		readers.Go(func() { w.run(done) })
	}
	defer func() { // event may end the goroutine of a test
		close(done)
		readers.Wait()
		for _, w := range watchers {
			changes, err = append(changes, w.changes...), errors.Join(err, w.err)
		}
	}()
	return nil, event()
}

// watcher records the changes on one host.
type watcher struct {
	host    lab.Host
	socket  int
	held    map[netip.Addr]bool
	changes []Change
	err     error
}

func (w *watcher) subscribe() (err error) {
	w.socket, err = unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, unix.NETLINK_ROUTE)
	if err != nil {
		return err
	}
	groups := &unix.SockaddrNetlink{Family: unix.AF_NETLINK, Groups: unix.RTMGRP_IPV4_IFADDR | unix.RTMGRP_IPV6_IFADDR}
	if err := unix.Bind(w.socket, groups); err != nil {
		return errors.Join(err, unix.Close(w.socket))
	}
	return nil
}

// run polls the socket, and empties it a last time after done is closed.
func (w *watcher) run(done <-chan struct{}) {
	for last := false; !last && w.err == nil; {
		select {
		case <-done:
			last = true
		case <-time.After(time.Second):
		}
		if err := w.read(); !errors.Is(err, unix.EAGAIN) {
			w.err = fmt.Errorf("read the address notifications of %s: %w", w.host.Name, err)
		}
	}
}

// read returns unix.EAGAIN after the last notification.
func (w *watcher) read() error {
	for buffer := make([]byte, 4096); ; {
		n, err := unix.Read(w.socket, buffer)
		if err != nil {
			return err
		}
		messages, err := syscall.ParseNetlinkMessage(buffer[:n])
		if err != nil {
			return err
		}
		for _, m := range messages {
			attributes, err := syscall.ParseNetlinkRouteAttr(&m)
			if err != nil {
				return err
			}
			for _, a := range attributes {
				if addr, ok := netip.AddrFromSlice(a.Value); ok && a.Attr.Type == unix.IFA_ADDRESS {
					w.note(addr, m.Header.Type == unix.RTM_NEWADDR)
				}
			}
		}
	}
}

// note ignores the notification that each renewal of an address causes.
func (w *watcher) note(addr netip.Addr, assigned bool) {
	if held, watched := w.held[addr]; watched && held != assigned {
		w.held[addr] = assigned
		w.changes = append(w.changes, Change{w.host.Name, addr, assigned})
	}
}
