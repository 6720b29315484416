package alloc

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/store"
)

// reserveStatic keeps the static addresses of a service from everything else in this round, even if the service must
// still wait for them.
func (a *Allocator) reserveStatic(s *api.Service) {
	for _, ref := range s.Spec.TaskTemplate.Networks {
		if n := a.network(ref.Target); n != nil {
			for _, addr := range s.StaticAddrs(&n.Network) {
				put(&a.given.static, address{n.ID, addr}, true)
			}
		}
	}
}

// staticVIP returns a static address of a service. A task that is stopping may still have the address, because grant
// makes the next task wait.
func (a *Allocator) staticVIP(s *api.Service, n *api.Network, addr netip.Addr) (netip.Prefix, error) {
	vip, err := chosenAddress(n, addr)
	if err != nil || slices.Contains(s.VirtualIPs(n.ID), vip) {
		return vip, err
	}
	service, task, pending := a.view.AddressHolders(n.ID, addr)
	holder := ""
	switch {
	case service != nil && service.ID != s.ID:
		holder = "service " + service.Spec.Name
	case task != nil && task.ServiceID != s.ID && task.ShouldRun():
		holder = DescribeTask(task)
	case pending, a.given.addresses[address{n.ID, addr}]:
		holder = "its previous owner"
	default:
		return vip, nil
	}
	return vip, api.Errorf(api.Unavailable, "waiting for the address %s on network %s, which %s still uses", addr,
		n.Spec.Name, holder)
}

// DescribeTask names the service or the standalone container of a task.
func DescribeTask(t *api.Task) string {
	if t.Standalone() {
		return "container " + t.Name
	}
	return "a task of service " + t.ServiceName
}

// CheckStaticAddr returns an error unless a service can request the address on a network, which may not be allocated
// yet. It does not check whether the address is free.
func CheckStaticAddr(n *api.Network, addr netip.Addr) error {
	if n.IPAMOptions == nil && n.Spec.IPAMOptions != nil {
		n = new(*n)
		n.IPAMOptions = &swarm.IPAMOptions{}
		for _, c := range n.Spec.IPAMOptions.Configs {
			n.IPAMOptions.Configs = append(n.IPAMOptions.Configs, complete(c))
		}
	}
	return CheckStaticAddrs(n, []netip.Addr{addr})
}

// MachineAddrs describes the addresses that nodes have or may hold on their LANs.
func MachineAddrs(v *store.View) map[netip.Addr]string {
	out := map[netip.Addr]string{}
	for _, n := range v.Nodes() {
		for _, i := range n.LAN.Interfaces {
			for _, addr := range i.Addrs {
				out[addr] = fmt.Sprintf("node %s", v.Hostname(n.ID))
			}
		}
	}
	for _, floating := range store.All[*api.Address](v) {
		for _, addr := range floating.Spec.Addrs {
			out[addr] = "the floating address " + floating.Spec.Name
		}
	}
	return out
}

// belongsToMachine reports whether a node has an address of a macvlan or ipvlan network.
func (a *Allocator) belongsToMachine(n *api.Network, addr netip.Addr) bool {
	if !api.IsLAN(&n.Network) {
		return false
	}
	if a.given.machines == nil {
		a.given.machines = MachineAddrs(a.view)
	}
	return a.given.machines[addr] != ""
}
