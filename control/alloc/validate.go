package alloc

import (
	"net/netip"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/store"
)

// ValidateNetwork checks a network before it is created: whether it can get the subnets, ranges, gateways and VXLAN
// identifier that its spec names, and whether the cluster's pools have a subnet left if it names none. The error is
// of kind Invalid, Forbidden for an overlap, or Conflict for an identifier that another network has. Where Docker has
// a text for the error, it uses that text.
func ValidateNetwork(v *store.View, n *api.Network) error {
	if !managed(n) {
		return nil
	}
	a := newAllocator(v)
	if text := requestedVNI(n); text != "" {
		// The identifier of a removed network is accepted: the new network waits until it is free.
		if _, err := a.reserveVNI(n, text); err != nil && api.KindOf(err) != api.Unavailable {
			return err
		}
	}
	if err := checkRequested(v, n); err != nil {
		return err
	}
	return a.checkPools(n)
}

// checkRequested refuses subnets and reserved addresses that the network cannot get.
func checkRequested(v *store.View, n *api.Network) error {
	if n.Spec.IPAMOptions == nil {
		return nil
	}
	if err := checkConfigs(n, unusable); err != nil {
		return err
	}
	if err := checkReserved(n); err != nil {
		return err
	}
	if err := checkNodeAddrs(v, n); err != nil {
		return err
	}
	var taken []netip.Prefix
	for _, other := range v.Networks() {
		if other.ID != n.ID && managed(other) {
			taken = append(taken, api.Subnets(&other.Network)...)
		}
	}
	return checkOverlap(n, taken)
}

// checkPools refuses a network if the cluster's pools have no subnet left for it after every existing network has got
// its own. Subnets of removed networks count as free, since they soon will be.
func (a *Allocator) checkPools(n *api.Network) error {
	a.given.prefixes = newPrefixes(fixedPrefixes(a.view))
	for _, other := range a.view.Networks() {
		if !allocated(other) {
			a.Changed(other, false)
		}
	}
	a.Networks()
	if _, err := a.poolConfigs(n); err != nil {
		return api.Errorf(api.Invalid,
			"%w: specify a subnet with --subnet, or create the swarm with a larger --default-addr-pool", err)
	}
	return nil
}

// checkConfigs refuses configurations that are invalid whatever other networks there are.
func checkConfigs(n *api.Network, reserved []reservedPrefix) error {
	var own []netip.Prefix
	for _, c := range n.Spec.IPAMOptions.Configs {
		switch {
		case !c.Subnet.IsValid():
			return api.Errorf(api.Invalid,
				"invalid network config: a gateway or IP range of network %s requires a subnet", n.Spec.Name)
		case n.NoIPv4 && c.Subnet.Addr().Is4():
			return api.Errorf(api.Invalid, "invalid network config: network %s has IPv4 disabled but specifies the "+
				"IPv4 subnet %s", n.Spec.Name, c.Subnet)
		case c.Subnet.Addr().Is4In6():
			return api.Errorf(api.Invalid, "invalid network config: subnet %s of network %s cannot be used for task "+
				"addresses", c.Subnet, n.Spec.Name)
		case c.Subnet.Addr().BitLen()-c.Subnet.Bits() < 2:
			return api.Errorf(api.Invalid, "invalid network config: subnet %s of network %s is too small for a "+
				"gateway and a task", c.Subnet, n.Spec.Name)
		case c.Range.IsValid() && (!c.Subnet.Overlaps(c.Range) || c.Range.Bits() < c.Subnet.Bits()):
			return api.Errorf(api.Invalid, "invalid network config: range %s is outside of subnet %s", c.Range,
				c.Subnet)
		case c.Gateway.IsValid() && !c.Subnet.Contains(c.Gateway):
			return api.Errorf(api.Invalid, "no matching subnet for gateway %s", c.Gateway)
		case api.IsLAN(&n.Network) && slices.Contains(own, c.Subnet.Masked()): // another range of the same subnet
		case slices.ContainsFunc(own, c.Subnet.Overlaps):
			return errOverlap()
		}
		if err := checkUsable(n.Spec.Name, c.Subnet, reserved); err != nil {
			return err
		}
		own = append(own, c.Subnet.Masked())
	}
	return nil
}

// checkReserved refuses a reserved address that is in none of the subnets.
func checkReserved(n *api.Network) error {
	for _, addr := range n.Reserved {
		inside := slices.ContainsFunc(n.Spec.IPAMOptions.Configs,
			func(c swarm.IPAMConfig) bool { return c.Subnet.Contains(addr) })
		if !inside {
			return api.Errorf(api.Invalid, "no matching subnet for aux-address %s", addr)
		}
	}
	return nil
}

func checkOverlap(n *api.Network, taken []netip.Prefix) error {
	for _, c := range n.Spec.IPAMOptions.Configs {
		if slices.ContainsFunc(taken, c.Subnet.Overlaps) {
			return errOverlap()
		}
	}
	return nil
}

func errOverlap() error {
	return api.Errorf(api.Forbidden, "invalid pool request: Pool overlaps with other one on this address space")
}

// gatewaySubnet is the subnet of the bridge through which each node's tasks reach external addresses. It must equal
// GatewayPrefix of node/plan, whose TestOwnPrefixes checks that.
var gatewaySubnet = netip.MustParsePrefix("172.18.0.0/16")

// reservedPrefix is a prefix in which a network may not have a subnet, with the reason.
type reservedPrefix struct {
	prefix netip.Prefix
	why    string
}

// unusable lists the reserved prefixes for the networks of the cluster.
var unusable = append(slices.Clone(unusableOnNode),
	reservedPrefix{gatewaySubnet, "172.18.0.0/16 is reserved for the outbound traffic of tasks"})

// unusableOnNode lists the reserved prefixes for the networks of one node, which knows its own gateway subnet.
var unusableOnNode = []reservedPrefix{
	{netip.MustParsePrefix("0.0.0.0/8"), "0.0.0.0/8 is not valid for hosts (RFC 1122)"},
	{netip.MustParsePrefix("127.0.0.0/8"), "127.0.0.0/8 is reserved for loopback"},
	{netip.MustParsePrefix("169.254.0.0/16"), "169.254.0.0/16 is reserved for traffic between nodes"},
	{netip.MustParsePrefix("224.0.0.0/4"), "224.0.0.0/4 is reserved for multicast"},
	{netip.MustParsePrefix("248.0.0.0/8"), "248.0.0.0/8 is reserved for outbound gateways"},
	{netip.MustParsePrefix("255.255.255.255/32"), "255.255.255.255 is the broadcast address"},
	{netip.MustParsePrefix("::/8"), "::/8 is reserved for loopback and IPv4-mapped addresses"},
	{netip.MustParsePrefix("fd53:686f:616c::/48"), "fd53:686f:616c::/48 is reserved for Shoal's internal use"},
	{netip.MustParsePrefix("fe80::/10"), "fe80::/10 is reserved for link-local addresses"},
	{netip.MustParsePrefix("ff00::/8"), "ff00::/8 is reserved for multicast"},
}

// CheckPool refuses an address pool that lies in an unusable prefix, so that no subnet could be taken from it.
func CheckPool(pool netip.Prefix) error {
	for _, u := range unusable {
		if u.prefix.Overlaps(pool) && u.prefix.Bits() <= pool.Bits() {
			return api.Errorf(api.Invalid, "address pool %s cannot be used: %s", pool, u.why)
		}
	}
	return nil
}

// checkUsable refuses a subnet that overlaps an unusable prefix.
func checkUsable(network string, subnet netip.Prefix, reserved []reservedPrefix) error {
	for _, u := range reserved {
		if u.prefix.Overlaps(subnet) {
			return api.Errorf(api.Invalid, "invalid network config: network %s cannot use the subnet %s: %s: choose "+
				"another subnet, or omit --subnet", network, subnet, u.why)
		}
	}
	return nil
}

// checkNodeAddrs refuses a subnet that contains the address of a node: tasks could reach neither the node nor the ports
// that are published on it.
func checkNodeAddrs(v *store.View, n *api.Network) error {
	if api.IsLAN(&n.Network) {
		return nil
	}
	for _, node := range v.Nodes() {
		addr, err := netip.ParseAddr(node.Status.Addr)
		if err != nil {
			continue
		}
		for _, c := range n.Spec.IPAMOptions.Configs {
			if c.Subnet.Contains(addr.Unmap()) {
				return api.Errorf(api.Invalid, "invalid network config: subnet %s of network %s contains the address "+
					"%s of node %s: choose another subnet, or omit --subnet",
					c.Subnet, n.Spec.Name, addr, node.Description.Hostname)
			}
		}
	}
	return nil
}
