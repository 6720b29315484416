package relay

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"sync"
	"syscall"
	"time"

	"golang.org/x/net/ipv6"
)

const (
	datagramMax = 1 << 16
	// udpIdle is how long the relay remembers a silent UDP client.
	udpIdle = 90 * time.Second
)

// listenUDP opens a socket. For IPv6 the kernel reports the destination of each datagram, so that a socket on all
// addresses can reply from the address that the client used.
func listenUDP(p Port) (*net.UDPConn, error) {
	socket, err := net.ListenUDP(p.network(), net.UDPAddrFromAddrPort(p.Listen))
	if err != nil || p.Listen.Addr().Is4() {
		return socket, err
	}
	if err := ipv6.NewPacketConn(socket).SetControlMessage(ipv6.FlagDst, true); err != nil {
		return nil, errors.Join(err, socket.Close())
	}
	return socket, nil
}

// replySource turns the control message of a request into that of its replies.
func replySource(control []byte) []byte {
	var request ipv6.ControlMessage
	if request.Parse(control) != nil || request.Dst == nil {
		return nil
	}
	return (&ipv6.ControlMessage{Src: request.Dst}).Marshal()
}

// serveUDP gives each client its own socket to the target, so that replies find their client.
func (r *relay) serveUDP(ctx context.Context, socket *net.UDPConn) {
	defer closeWith(ctx, socket)()
	var mu sync.Mutex
	targets := map[netip.AddrPort]*net.UDPConn{}
	buffer, control := make([]byte, datagramMax), ipv6.NewControlMessage(ipv6.FlagDst)
	for {
		n, controlBytes, _, client, err := socket.ReadMsgUDPAddrPort(buffer, control)
		if errors.Is(err, net.ErrClosed) {
			return
		}
		mu.Lock()
		target := targets[client]
		if err == nil && target == nil && len(targets) < clientsMax {
			if target, err = net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(r.To)); err == nil {
				targets[client] = target
				source := replySource(control[:controlBytes])
				r.goroutines.Go(func() {
					relayReplies(ctx, target, socket, client, source)
					mu.Lock()
					defer mu.Unlock()
					delete(targets, client)
				})
			}
		}
		mu.Unlock()
		if err == nil && target != nil && target.SetReadDeadline(time.Now().Add(udpIdle)) == nil {
			_, _ = target.Write(buffer[:n]) // UDP may lose a datagram
		}
	}
}

// relayReplies ends when the client and the target have been silent for udpIdle.
func relayReplies(ctx context.Context, target, socket *net.UDPConn, client netip.AddrPort, source []byte) {
	defer closeWith(ctx, target)()
	buffer := make([]byte, datagramMax)
	for target.SetReadDeadline(time.Now().Add(udpIdle)) == nil {
		n, err := target.Read(buffer)
		if errors.Is(err, syscall.ECONNREFUSED) { // the application may not listen yet
			continue
		}
		if err != nil {
			return
		}
		_, _, _ = socket.WriteMsgUDPAddrPort(buffer[:n], source, client) // UDP may lose a datagram
	}
}
