package plan

import (
	"net/netip"
	"slices"

	"shoal/dataplane/lb"
	"shoal/overlay/endpoint"
)

// mayUse reports whether the record's owner may have the attachment, as far as this node can check: a compromised
// node may claim anything. The MAC address must be the one derived from the first address, so that it cannot belong
// to another endpoint. The addresses of the routing mesh belong to nodes by their numbers. This node cannot check
// which addresses the managers gave to the tasks of another node.
func (c *compiler) mayUse(r *endpoint.Record, a endpoint.Attachment) bool {
	if r.Owner == c.in.Self.ID || len(a.Addrs) == 0 {
		return true
	}
	if c.in.Self.NoIPv6 == "" && a.MAC != "" &&
		!isMACOf(a.MAC, a.Addrs[0]) { // without IPv6 the first address may be omitted
		return false
	}
	if slices.ContainsFunc(a.Addrs, func(addr netip.Addr) bool { return !lb.IsHost(addr) }) {
		return false // the balancer would refuse it, and with it all other services
	}
	number := c.numbers[r.Owner]
	if number == 0 || c.ingress == nil || a.NetworkID != c.ingress.ID { // other networks may use the same prefixes
		return true
	}
	return !slices.ContainsFunc(a.Addrs, func(addr netip.Addr) bool {
		mesh := balancerPrefix.Contains(addr) || balancerPrefix6.Contains(addr)
		return mesh && !slices.ContainsFunc(
			BalancerAddrs(number), func(own netip.Prefix) bool { return own.Addr() == addr })
	})
}

// isMACOf reports whether mac == MAC(addr). It does not allocate a string, because it runs for every address.
func isMACOf(mac string, addr netip.Addr) bool {
	if !addr.Is4() {
		return mac == MAC(addr)
	}
	const digits = "0123456789abcdef"
	if len(mac) != 17 || mac[:5] != "02:42" {
		return false
	}
	for i, b := range addr.As4() {
		at := 5 + 3*i
		if mac[at] != ':' || mac[at+1] != digits[b>>4] || mac[at+2] != digits[b&15] {
			return false
		}
	}
	return true
}
