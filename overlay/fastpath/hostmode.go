package fastpath

import (
	"net/netip"
	"slices"

	"shoal/overlay/vxlan"
)

// hostModeInterfaces returns the interfaces of the tasks that publish ports in host mode. It omits interfaces on
// bridges whose MTU differs from the gateway bridge's, because the eBPF programs use a single MTU for host mode.
func hostModeInterfaces(d Desired) (out []taskInterface) {
	tasks := map[netip.Addr]bool{}
	for _, p := range d.Mesh.Ports {
		if p.HostModeTask.IsValid() {
			tasks[p.HostModeTask] = true
		}
	}
	if len(tasks) == 0 {
		return nil
	}
	return slices.DeleteFunc(interfacesOf(d.Sandboxes)[""], func(i taskInterface) bool {
		return i.Bridge != "" && i.MTU != d.Mesh.GatewayMTU ||
			!slices.ContainsFunc(i.Addrs, func(p netip.Prefix) bool { return tasks[p.Addr()] })
	})
}

// addGatewayPorts adds the interfaces on the gateway bridge, and returns their hooks. ifindexes contains the host's
// links.
func (t tables) addGatewayPorts(interfaces []taskInterface, ifindexes map[string]int) (hooks []hook) {
	for _, i := range interfaces {
		link := ifindexes[vxlan.TaskPort(i.task, i.Interface)]
		key, err := fdbKey(gatewayVNI, i.MAC)
		if link == 0 || err != nil {
			continue
		}
		t.fdb[key] = bpfFdbEntry{HostIfindex: uint32(link), TaskIfindex: uint32(link)}
		t.sources[bpfSourceKey{Vni: gatewayVNI, Ifindex: uint32(link)}] = sourceAddrs(i.Interface, key.Mac)
		for _, p := range i.Addrs {
			if p.Addr().Is6() {
				t.neighbors[toAddress(p.Addr())] = key
			}
		}
		hooks = append(hooks, hook{program: fromGateway, index: link})
	}
	return hooks
}

// addProxy treats the host's link to the ingress namespace like a task's bridge port, if a port leads to the HTTP
// proxy's sockets there. It returns the link's hook.
func (t tables) addProxy(n vxlan.Network, m Mesh, link int) []hook {
	addrs := n.Balancer.PeerAddrs // IPv4 comes first
	toProxy := func(p Port) bool {
		return slices.ContainsFunc(addrs, func(a netip.Prefix) bool { return a.Addr() == p.HostModeTask })
	}
	if link == 0 || len(t.ports) == 0 || n.MTU > m.GatewayMTU || !slices.ContainsFunc(m.Ports, toProxy) {
		return nil
	}
	// The link has another MAC address, but the kernel does not check the destination of a redirected frame.
	key := bpfFdbKey{Vni: gatewayVNI, Mac: [6]uint8{0x02, 0x42}}
	copy(key.Mac[2:], addrs[0].Addr().AsSlice())
	t.fdb[key] = bpfFdbEntry{HostIfindex: uint32(link), TaskIfindex: uint32(link)}
	for _, p := range addrs[1:] {
		t.neighbors[toAddress(p.Addr())] = key
	}
	return []hook{{program: fromGateway, index: link}}
}
