package cluster

import (
	"context"
	"net"
	"net/netip"

	"shoal/overlay/gossip"
)

// dial connects to a manager's control port. If gossip has seen that manager at a new address, dial tries the new
// address first. The cluster's state cannot provide it: a node needs a manager to receive the state, and managers need
// a quorum to change it.
func (m *member) dial(ctx context.Context, network, address string) (net.Conn, error) {
	if w := m.currentAgent(); w != nil {
		if moved, ok := w.Network().MovedManager(address); ok {
			if conn, err := m.dialDirect(ctx, network, moved); err == nil {
				return conn, nil
			}
		}
	}
	return m.dialDirect(ctx, network, address)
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
	return (&net.Dialer{LocalAddr: &net.TCPAddr{IP: s.source.AsSlice()}}).DialContext(ctx, network, address)
}
