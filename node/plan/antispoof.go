package plan

import (
	"net"
	"net/netip"
	"slices"

	"shoal/dataplane/hostfirewall"
	"shoal/overlay/vxlan"
)

// bridgePorts lists the bridge ports of the tasks with the addresses that each task may send from. The key is the
// namespace of the bridge, "" for the host's.
func (c *compiler) bridgePorts() map[string][]hostfirewall.BridgePort {
	out := map[string][]hostfirewall.BridgePort{}
	if c.in.Self.NoBridgeFilter {
		return out
	}
	for _, l := range c.in.Local {
		s := c.sandbox(l)
		for _, iface := range s.Interfaces {
			if iface.Bridge != "" || iface.Sub.Parent != "" { // as in Docker, these may route for others
				continue
			}
			namespace := ""
			if iface.NetworkID != "" {
				namespace = c.in.Self.NamespacePath(iface.NetworkID)
			}
			out[namespace] = append(out[namespace], hostfirewall.BridgePort{
				Link: vxlan.TaskPort(s.ID, iface), MAC: iface.MAC, Addrs: allowedSources(iface)})
		}
	}
	return out
}

// allowedSources returns the addresses from which a task may send on one interface: its own, the IPv6 link-local
// address that the kernel derives from the MAC address, and the unspecified ones, which hosts use to detect duplicate
// addresses.
func allowedSources(iface vxlan.Interface) []netip.Addr {
	out := []netip.Addr{netip.IPv4Unspecified(), netip.IPv6Unspecified()}
	if mac, err := net.ParseMAC(iface.MAC); err == nil {
		out = append(out, linkLocal(mac))
	}
	for _, p := range iface.Addrs {
		out = append(out, p.Addr())
	}
	slices.SortFunc(out, netip.Addr.Compare)
	return out
}

// linkLocal returns the IPv6 link-local address of a MAC address (RFC 4291, appendix A).
func linkLocal(mac net.HardwareAddr) netip.Addr {
	return netip.AddrFrom16(
		[16]byte{
			0:  0xfe,
			1:  0x80,
			8:  mac[0] ^ 2,
			9:  mac[1],
			10: mac[2],
			11: 0xff,
			12: 0xfe,
			13: mac[3],
			14: mac[4],
			15: mac[5],
		},
	)
}
