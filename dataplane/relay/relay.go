// Package relay is a userspace proxy for the published ports that the kernel cannot forward: from ::1, and between IPv4
// and IPv6. The target sees the host as the client. The proxy runs in the daemon, so its connections close when the
// daemon stops. The package never decides which ports are proxied.
package relay

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"sync"
	"time"

	"shoal/dataplane/lb"
)

const (
	// clientsMax bounds the TCP connections, or the UDP clients, of one port. Further ones are dropped.
	clientsMax  = 4096
	dialTimeout = 10 * time.Second
	// acceptPause is the wait after a failed accept, for example while the process has no file descriptor left.
	acceptPause = 100 * time.Millisecond
)

// Port is one relayed port. Its Protocol is TCP or UDP.
type Port struct {
	Protocol   lb.Protocol
	Listen, To netip.AddrPort
}

// network returns the name under which package net listens on one address family only.
func (p Port) network() string {
	if p.Listen.Addr().Is4() {
		return string(p.Protocol) + "4"
	}
	return string(p.Protocol) + "6"
}

// Set runs the relays of a host. The zero value has none. It is safe for concurrent use.
type Set struct {
	mu sync.Mutex
	// running has the function that stops each relay and waits for its goroutines.
	running map[Port]func()
}

// Apply makes the relays equal to ports. It closes the connections of the relays that it removes.
func (s *Set) Apply(ports []Port) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	wanted := make(map[Port]bool, len(ports))
	for _, p := range ports {
		wanted[p] = true
	}
	for p, stop := range s.running {
		if !wanted[p] {
			stop()
			delete(s.running, p)
		}
	}
	var errs []error
	for _, p := range ports {
		if s.running[p] != nil {
			continue
		}
		stop, err := start(p)
		if err != nil {
			errs = append(errs, fmt.Errorf("relay port %s/%s: %w", p.Listen, p.Protocol, err))
			continue
		}
		if s.running == nil {
			s.running = map[Port]func(){}
		}
		s.running[p] = stop
	}
	return errors.Join(errs...)
}

// Listens reports whether a relay of the set has the socket.
func (s *Set) Listens(protocol lb.Protocol, at netip.AddrPort) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for p := range s.running {
		if p.Protocol == protocol && p.Listen == at {
			return true
		}
	}
	return false
}

// relay is the state of one running port.
type relay struct {
	Port
	goroutines sync.WaitGroup
}

func start(p Port) (stop func(), err error) {
	r := &relay{Port: p}
	var serve func(context.Context)
	if p.Protocol == lb.UDP {
		socket, err := listenUDP(p)
		if err != nil {
			return nil, err
		}
		serve = func(ctx context.Context) { r.serveUDP(ctx, socket) }
	} else {
		listener, err := net.ListenTCP(p.network(), net.TCPAddrFromAddrPort(p.Listen))
		if err != nil {
			return nil, err
		}
		serve = func(ctx context.Context) { r.serveTCP(ctx, listener) }
	}
	ctx, cancel := context.WithCancel(context.Background())
	r.goroutines.Go(func() { serve(ctx) })
	return func() { cancel(); r.goroutines.Wait() }, nil
}

// closeWith closes a socket when ctx ends. The returned function closes it immediately.
func closeWith(ctx context.Context, socket io.Closer) func() {
	closeSocket := sync.OnceFunc(func() { _ = socket.Close() }) // nothing can be done about an error
	detach := context.AfterFunc(ctx, closeSocket)
	return func() { detach(); closeSocket() }
}

func (r *relay) serveTCP(ctx context.Context, listener *net.TCPListener) {
	defer closeWith(ctx, listener)()
	slots := make(chan struct{}, clientsMax)
	for {
		client, err := listener.AcceptTCP()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			time.Sleep(acceptPause)
			continue
		}
		select {
		case slots <- struct{}{}:
			r.goroutines.Go(func() { r.relayTCP(ctx, client); <-slots })
		default:
			_ = client.Close() // the client sees the connection end
		}
	}
}

func (r *relay) relayTCP(ctx context.Context, client *net.TCPConn) {
	ctx, abort := context.WithCancel(ctx)
	defer abort()
	defer closeWith(ctx, client)()
	target, err := (&net.Dialer{Timeout: dialTimeout}).DialTCP(ctx, "tcp", netip.AddrPort{}, r.To)
	if err != nil {
		return
	}
	defer closeWith(ctx, target)()
	pass := func(to, from *net.TCPConn) {
		if _, err := io.Copy(to, from); err != nil || to.CloseWrite() != nil {
			abort()
		}
	}
	var requests sync.WaitGroup
	requests.Go(func() { pass(target, client) })
	pass(client, target)
	requests.Wait()
}
