package daemon

import (
	"context"
	"net"
	"net/netip"
)

// dial connects to a node. The node reaches its own public address at its private address, because not every NAT
// gateway supports hairpinning.
func (m *member) dial(ctx context.Context, network, address string) (net.Conn, error) {
	if at, err := netip.ParseAddrPort(address); err == nil {
		state := m.joinState()
		address = netip.AddrPortFrom(state.local(at.Addr()), at.Port()).String()
	}
	return m.d.host.Underlay.Dial(ctx, network, address)
}
