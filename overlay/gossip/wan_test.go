package gossip

import (
	"context"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"
)

// wan is an in-memory network for virtual time. The third byte of an address is its site. Packets between sites are
// delayed and lost, and streams retransmit with Linux's backoff.
type wan struct {
	mu        sync.Mutex
	roundTrip time.Duration
	loss      float64
	rng       *rand.Rand
	offline   netip.Addr
	// overload is the longest time for which data waits for its daemon. The kernel still accepts connections.
	overload time.Duration
	// overloaded limits the overload to one node, if it is set.
	overloaded netip.Addr
	// steady makes all data wait for the longest time.
	steady bool
	hosts  map[string]*wanHost
}

func (w *wan) change(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

// transit returns the fate of one packet.
func (w *wan) transit(from, to *wanHost) (delay time.Duration, lost bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	a, b := from.addr.Addr(), to.addr.Addr()
	lost = a == w.offline || b == w.offline
	if a.As4()[2] == b.As4()[2] {
		return 100 * time.Microsecond, lost
	}
	return time.Duration(float64(w.roundTrip) * (0.45 + w.rng.Float64()/10)), lost || w.rng.Float64() < w.loss
}

// delivery is transit for data that a daemon must read.
func (w *wan) delivery(from, to *wanHost) (delay time.Duration, lost bool) {
	delay, lost = w.transit(from, to)
	w.change(func() {
		switch {
		case w.overloaded.IsValid() && w.overloaded != to.addr.Addr():
		case w.steady:
			delay += w.overload
		default:
			delay += time.Duration(w.rng.Float64() * float64(w.overload))
		}
	})
	return delay, lost
}

// wanHost is the Sockets, the listener and the UDP socket of one node.
type wanHost struct {
	net.PacketConn // nil: gossip calls only the methods below
	wan            *wan
	addr           netip.AddrPort
	packets        chan wanPacket
	streams        chan net.Conn
	open           context.Context
	close          func()
}

type wanPacket struct {
	data []byte
	from net.Addr
	sent time.Time
}

func (w *wan) add(addr netip.AddrPort) *wanHost {
	h := &wanHost{wan: w, addr: addr, packets: make(chan wanPacket), streams: make(chan net.Conn, 1024)}
	h.open, h.close = context.WithCancel(context.Background())
	w.change(func() { w.hosts[addr.String()] = h })
	return h
}

func (w *wan) host(addr string) (h *wanHost) {
	w.change(func() { h = w.hosts[addr] })
	return h
}

func (h *wanHost) Listen(string, string) (net.Listener, error)         { return h, nil }
func (h *wanHost) ListenPacket(netip.AddrPort) (net.PacketConn, error) { return h, nil }
func (h *wanHost) Addr() net.Addr                                      { return net.UDPAddrFromAddrPort(h.addr) }
func (h *wanHost) Close() error                                        { h.close(); return nil }

func (h *wanHost) Accept() (net.Conn, error) {
	select {
	case c := <-h.streams:
		return c, nil
	case <-h.open.Done():
		return nil, net.ErrClosed
	}
}

func (h *wanHost) ReadFrom(b []byte) (int, net.Addr, error) {
	select {
	case p := <-h.packets:
		return copy(b, p.data), p.from, nil
	case <-h.open.Done():
		return 0, nil, net.ErrClosed
	}
}

func (h *wanHost) WriteTo(b []byte, addr net.Addr) (int, error) {
	to, p := h.wan.host(addr.String()), wanPacket{data: slices.Clone(b), from: h.Addr()}
	if delay, lost := h.wan.delivery(h, to); !lost {
		time.AfterFunc(delay, func() {
			select {
			case to.packets <- p:
			case <-to.open.Done():
			}
		})
	}
	return len(b), nil
}

func (h *wanHost) Dial(ctx context.Context, _, addr string) (net.Conn, error) {
	to := h.wan.host(addr)
	var connected <-chan time.Time
	for retry := time.Second; ; retry *= 2 {
		there, synLost := h.wan.transit(h, to)
		back, ackLost := h.wan.transit(to, h)
		if connected == nil && !synLost && !ackLost {
			connected = time.After(there + back)
		}
		select {
		case <-connected:
			client, near := net.Pipe()
			server, far := net.Pipe()
			go h.forward(to, near, far)
			go to.forward(h, far, near)
			time.AfterFunc(there, func() { to.streams <- wanConn{server, h.Addr()} })
			return wanConn{client, to.Addr()}, nil
		case <-time.After(retry):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// forward carries one direction of a stream.
func (h *wanHost) forward(to *wanHost, in, out net.Conn) {
	defer out.Close()
	defer context.AfterFunc(h.open, func() { _, _ = in.Close(), out.Close() })()
	segments := make(chan wanPacket, 64)
	go func() {
		defer close(segments)
		for buf := make([]byte, packetBytes); ; {
			n, err := in.Read(buf)
			if err != nil {
				return
			}
			segments <- wanPacket{data: slices.Clone(buf[:n]), sent: time.Now()}
		}
	}()
	for s := range segments {
		delay, lost := h.wan.delivery(h, to)
		for retry := 2*delay + 200*time.Millisecond; lost && h.open.Err() == nil; retry *= 2 {
			s.sent = s.sent.Add(retry)
			time.Sleep(time.Until(s.sent))
			delay, lost = h.wan.transit(h, to)
		}
		time.Sleep(time.Until(s.sent.Add(delay)))
		_, _ = out.Write(s.data) // the receiver may have closed the stream
	}
}

type wanConn struct {
	net.Conn
	remote net.Addr
}

func (c wanConn) RemoteAddr() net.Addr { return c.remote }
