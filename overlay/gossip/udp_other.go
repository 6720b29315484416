//go:build !linux

package gossip

import (
	"net"
	"net/netip"
)

func withRawCalls(c *net.UDPConn, _ netip.Addr) net.PacketConn { return c }
