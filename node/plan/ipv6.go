package plan

import (
	"net/netip"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/overlay/endpoint"
)

// These prefixes are part of one unique local /48 (RFC 4193) from which no cluster allocates networks. The gateway's
// and the mesh link's are the same on every node. balancerPrefix6 contains one address for each node. They are not
// link-local, because link-local addresses are valid on one link only.
var (
	// gatewayPrefix6 is the gateway bridge's IPv6 address.
	gatewayPrefix6  = netip.MustParsePrefix("fd53:686f:616c:1::1/64")
	balancerPrefix6 = api.EntryPrefix6
	meshHost6       = netip.MustParsePrefix("fd53:686f:616c:3::1/126")
	meshPeer6       = netip.MustParsePrefix("fd53:686f:616c:3::2/126")
)

// returnVia6 is the IPv6 counterpart of returnVia. It ends in 65535, which no node's number reaches. Number 0 would
// be the subnet-router anycast address (RFC 4291, 2.6.1).
var returnVia6 = addrInPrefix(balancerPrefix6, 0xffff)

// defaultRoute6 is the destination of an IPv6 default route.
var defaultRoute6 = netip.MustParsePrefix("::/0")

// addrInPrefix returns the address in the prefix whose last 32 bits are the number.
func addrInPrefix(p netip.Prefix, number uint32) netip.Addr {
	b := p.Masked().Addr().As16()
	b[12], b[13], b[14], b[15] = byte(number>>24), byte(number>>16), byte(number>>8), byte(number)
	return netip.AddrFrom16(b)
}

// BalancerAddrs returns the ingress addresses of the node with the given number, IPv4 first.
func BalancerAddrs(number uint32) []netip.Prefix {
	return []netip.Prefix{balancerAddr(number),
		netip.PrefixFrom(addrInPrefix(balancerPrefix6, number), balancerPrefix6.Bits())}
}

// gateway6 derives a task's IPv6 address on the gateway bridge from its IPv4 address there, so that no list of them
// is needed.
func gateway6(gateway netip.Prefix) netip.Prefix {
	if !gateway.IsValid() {
		return netip.Prefix{}
	}
	b := gateway.Addr().As4()
	number := uint32(b[0])<<24 | uint32(b[1])<<16 | uint32(b[2])<<8 | uint32(b[3])
	return netip.PrefixFrom(addrInPrefix(gatewayPrefix6, number), gatewayPrefix6.Bits())
}

// IsBehindHost reports whether an address is one of the task's on a bridge of the host.
func (l Local) IsBehindHost(a netip.Addr) bool {
	return l.Gateway.IsValid() && (a == l.Gateway.Addr() || a == gateway6(l.Gateway).Addr()) ||
		slices.ContainsFunc(l.Task.NetworksAttachments, func(at swarm.NetworkAttachment) bool {
			return api.IsBridge(&at.Network) &&
				slices.ContainsFunc(at.Addresses, func(p netip.Prefix) bool { return p.Addr() == a })
		})
}

// gateways returns the task's addresses on the gateway bridge, IPv4 first.
func (c *compiler) gateways(l Local) []netip.Prefix {
	switch {
	case !l.Gateway.IsValid():
		return nil
	case c.in.Self.routesIPv6():
		return []netip.Prefix{l.Gateway, gateway6(l.Gateway)}
	}
	return []netip.Prefix{l.Gateway}
}

// routesIPv6 reports whether the host's namespace routes IPv6 for the tasks.
func (s Self) routesIPv6() bool { return s.NoIPv6 == "" && s.NoIPv6Outside == "" }

// hasIPv6 reports whether a network has an IPv6 subnet.
func hasIPv6(n *api.Network) bool {
	return n != nil && slices.ContainsFunc(subnets(n), func(p netip.Prefix) bool { return p.Addr().Is6() })
}

// hasIPv4 reports whether a network has an IPv4 subnet.
func hasIPv4(n *api.Network) bool {
	return n != nil && slices.ContainsFunc(subnets(n), func(p netip.Prefix) bool { return p.Addr().Is4() })
}

// SupportedAddrs returns those of the given addresses that this node supports: without IPv6, only the IPv4 ones.
func (s Self) SupportedAddrs(of []netip.Prefix) []netip.Prefix {
	if s.NoIPv6 == "" {
		return of
	}
	return onlyIPv4(of, netip.Prefix.Addr)
}

// CheckNetworks returns an error if the node cannot connect a task to all of its networks: a network with IPv6 only
// needs a kernel that supports it, and no network may overlap the gateway subnet.
func (s Self) CheckNetworks(t *api.Task) error {
	if a := t.DefaultRoute(); a != nil && api.IsLAN(&a.Network) && HasHostPorts(t) {
		return api.Errorf(api.Invalid, "ports cannot be published on the host, because the default route uses network "+
			"%s: remove the ports, and connect to the container's own address", a.Network.Spec.Name)
	}
	for _, a := range t.NetworksAttachments {
		if i := slices.IndexFunc(a.Addresses, s.Gateway().Overlaps); i >= 0 {
			return api.Errorf(api.Unavailable, "subnet %s of network %s overlaps the gateway subnet %s of node %s: "+
				"re-create the network with another --subnet, or start shoald with another --gateway-subnet",
				a.Addresses[i].Masked(), a.Network.Spec.Name, s.Gateway().Masked(), s.ID)
		}
		if len(a.Addresses) > 0 && len(s.SupportedAddrs(a.Addresses)) == 0 {
			return api.Errorf(api.Unavailable, "network %s is IPv6-only, but IPv6 is unavailable on node %s: %s",
				a.Network.Spec.Name, s.ID, s.NoIPv6)
		}
	}
	return nil
}

// MeshAttachment returns the addresses of this node's ingress namespace on the ingress network.
func (s Self) MeshAttachment(ingress *api.Network) endpoint.Attachment {
	addrs := BalancerAddrs(s.Number)
	if !hasIPv6(ingress) || s.NoIPv6 != "" {
		addrs = addrs[:1]
	}
	out := endpoint.Attachment{NetworkID: ingress.ID, MAC: MAC(addrs[0].Addr())}
	for _, p := range addrs {
		out.Addrs = append(out.Addrs, p.Addr())
	}
	return out
}

func onlyIPv4[T any](list []T, addr func(T) netip.Addr) []T {
	return slices.DeleteFunc(slices.Clone(list), func(x T) bool { return !addr(x).Is4() })
}

// withoutIPv6 returns the input without IPv6 subnets, for a node whose kernel lacks IPv6: every change with them would
// fail.
func withoutIPv6(in Input) Input {
	in.Networks = slices.Clone(in.Networks)
	for i, n := range in.Networks {
		if hasIPv6(n) {
			c := *n
			options := *n.IPAMOptions
			options.Configs = onlyIPv4(options.Configs, func(c swarm.IPAMConfig) netip.Addr { return c.Subnet.Addr() })
			c.IPAMOptions = &options
			in.Networks[i] = &c
		}
	}
	return in
}

func serviceWithoutIPv6(s *api.Service) *api.Service {
	c := *s
	c.Endpoint.VirtualIPs = onlyIPv4(s.Endpoint.VirtualIPs,
		func(v swarm.EndpointVirtualIP) netip.Addr { return v.Addr.Addr() })
	return &c
}
