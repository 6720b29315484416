package cluster

import (
	"context"
	"net"
	"net/netip"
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
	if at, err := netip.ParseAddrPort(address); err == nil {
		state := m.joinState()
		address = netip.AddrPortFrom(state.Local(at.Addr()), at.Port()).String()
	}
	return m.node.cfg.Underlay.Dial(ctx, network, address)
}
