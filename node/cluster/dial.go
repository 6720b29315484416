package cluster

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"syscall"

	"shoal/control/api"
	"shoal/overlay/gossip"
)

// dial connects to a manager's control port. If gossip has seen that manager at a new address, dial tries the new
// address first. The cluster's state cannot provide it: a node needs a manager to receive the state, and managers need
// a quorum to change it.
func (m *member) dial(ctx context.Context, network, address string) (net.Conn, error) {
	if w := m.currentAgent(); w != nil {
		moved, ok := w.Network().MovedManager(address)
		if ok && m.trustsMove(address, moved) {
			if conn, err := m.dialDirect(ctx, network, moved); err == nil {
				return conn, nil
			}
		}
	}
	return m.dialDirect(ctx, network, address)
}

// trustsMove reports whether the manager at address has moved, and was not copied.
func (m *member) trustsMove(address, moved string) bool {
	own := m.manager()
	switch {
	case own == nil:
		return !m.age.distrustsMove(address, moved)
	case moved == m.joinState().AdvertiseAddr:
		return own.CaughtUp() // a copy of the leader would call itself, and never reach the leader that rejects it
	}
	return true
}

// dialDirect connects to an address. The node reaches its own public address at its private address, because not every
// NAT gateway supports hairpinning.
func (m *member) dialDirect(ctx context.Context, network, address string) (net.Conn, error) {
	state := m.joinState()
	if at, err := netip.ParseAddrPort(address); err == nil {
		address = netip.AddrPortFrom(state.Local(at.Addr()), at.Port()).String()
	}
	conn, err := state.Sockets(m.node.cfg.Underlay).Dial(ctx, network, address)
	if err != nil {
		m.tunnel.dialFailed.put(struct{}{})
	}
	return conn, err
}

// Sockets returns the sockets for connections to other nodes. A tunnel node binds them to its tunnel address, because
// the source address routes their packets into the tunnel.
func (m *State) Sockets(underlay gossip.Sockets) gossip.Sockets {
	if m.Tunneled {
		return boundSockets{underlay, hostOf(m.AdvertiseAddr)}
	}
	return underlay
}

type boundSockets struct {
	gossip.Sockets
	source netip.Addr
}

// Dial implements gossip.Sockets.
func (s boundSockets) Dial(ctx context.Context, network, address string) (net.Conn, error) {
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: s.source.AsSlice()}, Control: limitSegments}
	return dialer.DialContext(ctx, network, address)
}

// limitSegments makes a connection work in both directions even if the tunnel's MTU is too large for the path. The
// node can then report that problem, and receive a lower MTU.
func limitSegments(_, _ string, raw syscall.RawConn) (err error) {
	const headers = 20 + 20 // IPv4 and TCP
	controlErr := raw.Control(func(fd uintptr) {
		err = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, syscall.TCP_MAXSEG, api.MinTunnelMTU-headers)
	})
	return errors.Join(controlErr, err)
}
