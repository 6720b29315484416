package store

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"github.com/hashicorp/go-memdb"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

// The rules in this file need no version check, because they reject nothing in a cluster that has neither a tunnel
// node nor tunnel settings.

// CheckTunnelNode returns an error if a tunnel node cannot join, because the tunnel's port or subnet is in use.
func CheckTunnelNode(v *View) error { return checkTunnelNode(v.txn, v.Cluster()) }

func checkTunnelNode(txn *memdb.Txn, c *api.Cluster) error {
	if p := c.Ports(); p.DataPath == api.NodeTunnelPort || p.Gossip == api.NodeTunnelPort {
		return api.Errorf(api.Invalid, "tunnel nodes require port %d/udp, which this swarm uses for gossip or "+
			"overlay networks: create a swarm with other ports", api.NodeTunnelPort)
	}
	for _, index := range []string{byIngressPort, byHostPort} {
		if s := first(txn, api.KindService, index, tunnelPort); s != nil {
			return errTunnelPort(s)
		}
	}
	return checkTunnelSubnet(txn, c)
}

// tunnelPort is a key of the port indexes.
var tunnelPort = api.PortKey{Protocol: "udp", Port: api.NodeTunnelPort}.String()

func errTunnelPort(service api.Object) error {
	return api.Errorf(api.Invalid, "tunnel nodes require port %d/udp, which service %s publishes: publish another port",
		api.NodeTunnelPort, service.ObjectName())
}

// checkTunnelSubnet rejects the tunnel subnet of c if it is in use. Because the address pools count, the allocator
// never assigns a part of the subnet.
func checkTunnelSubnet(txn *memdb.Txn, c *api.Cluster) error {
	subnet := c.TunnelSettings().Subnet
	for _, kind := range []api.Kind{api.KindCluster, api.KindNode, api.KindNetwork, api.KindAddress} {
		for _, o := range rows[api.Object](txn, kind, byIDPrefix, "") {
			if used := overlap(o, subnet); used != "" {
				return api.Errorf(api.Invalid, "the tunnel subnet %s overlaps %s: choose an unused /%d with "+
					"netctl swarm update --tunnel-subnet", subnet, used, api.TunnelSubnetBits)
			}
		}
	}
	return nil
}

// overlap describes an address or subnet of an object that overlaps the tunnel subnet. It returns "" if there is none.
func overlap(o api.Object, subnet netip.Prefix) string {
	switch o := o.(type) {
	case *api.Cluster:
		pools := o.DefaultAddrPool
		if !slices.ContainsFunc(pools, func(p netip.Prefix) bool { return p.Addr().Is4() }) {
			pools = []netip.Prefix{api.DefaultAddrPool}
		}
		if i := slices.IndexFunc(pools, subnet.Overlaps); i >= 0 {
			return fmt.Sprint("the address pool ", pools[i])
		}
	case *api.Node:
		advertised, _ := netip.ParseAddr(o.Status.Addr) // it is empty until the node's first report
		for _, addr := range []netip.Addr{advertised, o.DataPathAddr} {
			if !o.Tunneled && subnet.Contains(addr.Unmap()) {
				return fmt.Sprintf("the address %s of node %s", addr, cmp.Or(o.Description.Hostname, o.ID))
			}
		}
	case *api.Network:
		for _, c := range cmp.Or(o.IPAMOptions, o.Spec.IPAMOptions, &swarm.IPAMOptions{}).Configs {
			if subnet.Overlaps(c.Subnet) {
				return fmt.Sprintf("the subnet %s of network %s", c.Subnet, o.Spec.Name)
			}
		}
	case *api.Address:
		if i := slices.IndexFunc(o.Spec.Addrs, subnet.Contains); i >= 0 {
			return fmt.Sprintf("the floating address %s (%s)", o.Spec.Name, o.Spec.Addrs[i])
		}
	}
	return ""
}

// CheckTunnelRules returns the error with which the state machine would reject an object because of tunnel nodes.
func (v *View) CheckTunnelRules(next api.Object) error {
	return checkTunnelRules(v.txn, v.Object(api.KeyOf(next)), next)
}

// checkTunnelRules reads all nodes only after it has found a conflict.
func checkTunnelRules(txn *memdb.Txn, old, next api.Object) error {
	cluster := func() *api.Cluster {
		c, _ := first(txn, api.KindCluster, byIDPrefix, "").(*api.Cluster)
		return c
	}
	inUse := func() bool {
		return slices.ContainsFunc(list[*api.Node](txn, byIDPrefix, ""), func(n *api.Node) bool { return n.Tunneled })
	}
	switch next := next.(type) {
	case *api.Cluster:
		if old == nil || cluster().TunnelSettings().Subnet == next.TunnelSettings().Subnet {
			return nil
		}
		if inUse() {
			return api.Errorf(api.Invalid, "the tunnel subnet cannot change while the swarm has tunnel nodes: "+
				"remove them with docker node rm first")
		}
		return checkTunnelSubnet(txn, next)
	case *api.Service:
		published := append(ports(next, swarm.PortConfigPublishModeIngress),
			ports(next, swarm.PortConfigPublishModeHost)...)
		if slices.Contains(published, tunnelPort) && inUse() {
			return errTunnelPort(next)
		}
		return nil
	case *api.Node:
		switch {
		case next.Tunneled && next.Spec.Role == swarm.NodeRoleManager:
			return api.Errorf(api.Invalid, "node %s is a tunnel node and cannot be a manager: promote a node that "+
				"joined without --tunnel", cmp.Or(next.Description.Hostname, next.ID))
		case old != nil: // rejecting a node's report would not change its address
			return nil
		case next.Tunneled && !inUse():
			return checkTunnelNode(txn, cluster())
		case next.DataPathAddr.Unmap().Is6() && inUse():
			return api.Errorf(api.Invalid, "a swarm with tunnel nodes requires IPv4 node addresses: select an IPv4 "+
				"address with --advertise-addr")
		}
	case *api.Network, *api.Address:
	default:
		return nil
	}
	subnet := cluster().TunnelSettings().Subnet
	if used := overlap(next, subnet); used != "" && inUse() {
		return api.Errorf(api.Invalid, "%s overlaps %s, which is reserved for tunnel nodes: use addresses outside "+
			"that subnet", used, subnet)
	}
	return nil
}
