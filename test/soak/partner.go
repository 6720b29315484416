package soak

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"shoal/overlay/netns"
)

// broadcastPause is the time between two broadcasts, and the time in which their responses count.
const broadcastPause = 200 * time.Millisecond

// partner is a machine on the hosts' LAN. It is the gateway of the macvlan network and the server for outbound
// connections. It watches both for the whole run, also during faults.
type partner struct {
	// namespace contains the bridge between the hosts.
	namespace string
	sockets   []io.Closer
	// seen contains the time of the last packet from each service.
	seen sync.Map
	// duplicate and leak contain the first violations.
	duplicate, leak atomic.Pointer[error]
}

func (c *cluster) startPartner(ctx context.Context) error {
	p, first := &c.partner, c.Lab.Hosts()[0]
	p.namespace = strings.TrimSuffix(first.NamespacePath(), first.Name) + "lan"
	// The first address is the source of the partner's own connections, so their responses reach no raw socket.
	for _, addr := range []netip.Addr{c.lanGateway(), c.gateways()[0].server, c.gateways()[1].server} {
		out, err := c.Lab.LANCommand(ctx, "ip", "addr", "add", addr.String()+"/24", "dev", "br0").CombinedOutput()
		if err != nil {
			return fmt.Errorf("add the address %s: %w: %s", addr, err, out)
		}
	}
	for _, g := range c.gateways() {
		// A raw socket also receives the packets of connections that fail.
		socket, err := p.listen("ip4:tcp", g.server.String())
		if err != nil {
			return err
		}
		go p.watchSources(socket, g)
	}
	socket, err := p.listen("udp4", ":0")
	if err == nil {
		go p.watchHolders(socket, c.lanAddr())
	}
	return err
}

func (p *partner) listen(network, address string) (socket net.PacketConn, err error) {
	err = netns.Do(p.namespace, func() error {
		if socket, err = net.ListenPacket(network, address); err == nil {
			p.sockets = append(p.sockets, socket)
		}
		return err
	})
	return socket, err
}

func (p *partner) close() {
	for _, socket := range p.sockets {
		_ = socket.Close() // the sockets buffer no data to send
	}
}

func (p *partner) watchSources(socket net.PacketConn, g gateway) {
	for buffer := make([]byte, 2048); ; {
		_, from, err := socket.ReadFrom(buffer)
		if err != nil {
			return // hasSeen then fails
		}
		p.seen.Store(g.service, time.Now())
		if from.String() != g.source.String() {
			record(&p.leak, fmt.Errorf("a packet for %s came from %s instead of %s", g.server, from, g.source))
		}
	}
}

// watchHolders counts the echoes of broadcasts. ARP would not show two holders, because both use the same MAC address.
func (p *partner) watchHolders(socket net.PacketConn, addr netip.Addr) {
	everyone, holder := addr.As4(), netip.AddrPortFrom(addr, 80).String()
	everyone[3] = 255
	for buffer := make([]byte, 2048); socket.SetReadDeadline(time.Now().Add(broadcastPause)) == nil; {
		request, echoes := rand.Text(), 0
		_, _ = socket.WriteTo([]byte(request), &net.UDPAddr{IP: everyone[:], Port: 80}) // hasSeen reports a failure
		for n, from, err := socket.ReadFrom(buffer); err == nil; n, from, err = socket.ReadFrom(buffer) {
			if string(buffer[:n]) == request && from.String() == holder {
				p.seen.Store(lanService, time.Now())
				echoes++
			}
		}
		if echoes > 1 {
			record(&p.duplicate, fmt.Errorf("%d tasks responded from %s", echoes, addr))
		}
	}
}

// hasSeen fails without a recent packet from a service, so that a watcher that receives nothing cannot pass.
func (p *partner) hasSeen(service string) error {
	const recent = 2 * time.Second
	if at, ok := p.seen.Load(service); !ok || time.Since(at.(time.Time)) > recent {
		return fmt.Errorf("the partner has received no packet from the service %s for %s", service, recent)
	}
	return nil
}

func record(first *atomic.Pointer[error], err error) {
	first.CompareAndSwap(nil, new(fmt.Errorf("at %s: %w", time.Now().UTC().Format(time.TimeOnly+".000"), err)))
}

func errorOf(first *atomic.Pointer[error]) error {
	if err := first.Load(); err != nil {
		return *err
	}
	return nil
}

// connect opens a connection from one namespace to a temporary server at addr in another namespace. The server must
// see source, if source is valid.
func connect(ctx context.Context, from, to string, addr, source netip.Addr) error {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	l, err := netns.Listen(ctx, to, "tcp4", "0.0.0.0:0")
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, func() { _ = l.Close() }) // Accept reports the timeout
	port := netip.MustParseAddrPort(l.Addr().String()).Port()
	client, err := netns.Dial(ctx, from, "tcp4", netip.AddrPortFrom(addr, port).String())
	if err != nil {
		return err
	}
	server, err := l.Accept()
	if err != nil {
		return errors.Join(fmt.Errorf("accept the connection to %s: %w", addr, err), client.Close())
	}
	if got := netip.MustParseAddrPort(server.RemoteAddr().String()).Addr(); source.IsValid() && got != source {
		err = fmt.Errorf("a connection to %s came from %s instead of %s", addr, got, source)
	}
	return errors.Join(err, client.Close(), server.Close())
}
