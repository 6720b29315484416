package alloc

import "net/netip"

// gatewayPools are the ranges from which a node selects its gateway subnet, in order. The first is reserved in every
// cluster. The others are outside the default pool of overlay networks. 192.168.0.0/16 is searched from its end,
// because most LANs are at its beginning. The last is reserved for benchmarks (RFC 2544), and serves hosts that route
// all private ranges into a VPN.
var gatewayPools = []LocalPool{
	{Within: gatewaySubnet, Bits: 16},
	{Within: netip.MustParsePrefix("172.19.0.0/16"), Bits: 16},
	{Within: netip.MustParsePrefix("172.20.0.0/14"), Bits: 16},
	{Within: netip.MustParsePrefix("172.24.0.0/13"), Bits: 16},
	{Within: netip.MustParsePrefix("192.168.0.0/16"), Bits: 20, FromEnd: true},
	{Within: netip.MustParsePrefix("198.18.0.0/15"), Bits: 16},
}

// FreeGatewaySubnet returns a subnet for a node's gateway bridge that overlaps none of used.
func FreeGatewaySubnet(used []netip.Prefix) (subnet netip.Prefix, found bool) {
	return freeLocalSubnet(gatewayPools, false, used)
}
