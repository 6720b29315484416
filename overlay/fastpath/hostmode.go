package fastpath

import (
	"net/netip"
	"slices"

	"shoal/overlay/vxlan"
)

// gatewayVNI stands for the gateway bridge in the maps, as in bpf/tables.h.
const gatewayVNI = 0

// hostModeInterfaces returns the interfaces on the bridges of the host to which ports in host mode lead. The programs
// know one MTU for all of them.
func hostModeInterfaces(d Desired) (out []taskInterface) {
	tasks := map[netip.Addr]bool{}
	for _, p := range d.Mesh.Ports {
		if p.Task.IsValid() {
			tasks[p.Task] = true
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

// addGatewayPorts adds the ways to interfaces on the gateway bridge. at has the host's links.
func (t tables) addGatewayPorts(interfaces []taskInterface, at map[string]int) (hooks []hook) {
	for _, i := range interfaces {
		link := at[vxlan.TaskPort(i.task, i.Interface)]
		key, err := endpointOf(gatewayVNI, i.MAC)
		if link == 0 || err != nil {
			continue
		}
		t.ways[key] = programDestination{Shortcut: uint32(link), Port: uint32(link)}
		t.sources[programTaskport{Vni: gatewayVNI, Index: uint32(link)}] = sourceOf(i.Interface, key.Mac)
		for _, p := range i.Addrs {
			if p.Addr().Is6() {
				t.neighbors[toAddress(p.Addr())] = key
			}
		}
		hooks = append(hooks, hook{program: fromGateway, index: link})
	}
	return hooks
}
