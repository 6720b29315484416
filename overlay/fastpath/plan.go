package fastpath

import (
	"encoding/binary"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"shoal/overlay/vxlan"
)

// Desired is the desired state of a node's eBPF datapath.
type Desired struct {
	vxlan.Desired
	// Nodes contains the VTEPs of the cluster's nodes. VXLAN datagrams from other addresses take the slow path.
	Nodes  []netip.Addr
	Tunnel Tunnel
	Mesh   Mesh
}

// SameHost reports whether two states differ at most in the overlay.
func (d Desired) SameHost(o Desired) bool {
	return slices.Equal(d.Nodes, o.Nodes) && d.Tunnel.equal(o.Tunnel) && d.Mesh.equal(o.Mesh)
}

// hook is a link and the program that must be attached to it.
type hook struct {
	program   string
	namespace string
	index     int            // of the link
	network   *vxlan.Network // determines the load-time constants. nil for a NIC or a gateway bridge port
}

// isPrerequisite reports whether the program must be attached before the FDB directs traffic to its network or port.
// Such a program receives the frames from a transit veth, or the replies at the load balancer or the gateway bridge.
func (h hook) isPrerequisite() bool {
	return h.program != fromTask && h.program != fromWire && h.program != toBridge
}

// isEgress reports whether the program runs for the frames that the link sends, instead of those that it receives.
func (h hook) isEgress() bool { return h.program == toBridge }

// pinName returns the name of the pin that keeps the program attached.
func (h hook) pinName() string {
	owner := "host"
	if h.network != nil {
		owner = strconv.FormatUint(uint64(h.network.VNI), 10)
	}
	return h.program + "_" + owner + "_" + strconv.Itoa(h.index)
}

// linkIndexes contains interface indexes by namespace and link name.
type linkIndexes map[string]map[string]int

// plan returns the wanted map entries and hooks. It omits endpoints whose links do not exist yet, and nodes that have
// no route. Their frames take the slow path.
func plan(d Desired, ifindexes linkIndexes, routes map[netip.Addr]vxlan.Underlay) (tables, []hook) {
	t := newTables()
	var hooks []hook
	nics, interfaces := map[int]bool{}, interfacesOf(d.Sandboxes)
	for _, n := range d.Networks {
		if !n.FastPath {
			continue
		}
		innerTransit := ifindexes[n.Namespace][vxlan.TransitLink]
		hostTransit := ifindexes[""][vxlan.TransitPort(n.ID)]
		if innerTransit == 0 || hostTransit == 0 {
			continue
		}
		hooks = append(hooks, hook{toWire, "", hostTransit, &n}, hook{toTask, n.Namespace, innerTransit, &n})
		t.addPeers(n, routes)
		hooks = append(hooks, t.addTasks(n, interfaces[n.ID], ifindexes[n.Namespace], uint32(hostTransit))...)
		if bridge := ifindexes[n.Namespace][vxlan.BridgeName]; n.Balancer != nil && bridge != 0 {
			t.addMesh(n, uint32(hostTransit), d.Mesh)
			t.addDirect(toVNI(n.VNI), d.Mesh.Direct)
			hooks = append(hooks, hook{fromBridge, n.Namespace, bridge, &n}, hook{toBridge, n.Namespace, bridge, &n})
			hooks = append(hooks, t.addProxy(n, d.Mesh, ifindexes[""][vxlan.BalancerPort(n.ID)])...)
		}
	}
	if d.onlyHostMode() {
		t.addPorts(d.Mesh)
	}
	if len(t.ports) > 0 {
		hooks = append(hooks, t.addGatewayPorts(hostModeInterfaces(d), ifindexes[""])...)
	}
	underlay6 := hostConfig(d).vtep.Is6()
	for _, node := range d.Nodes {
		if link := routes[node].Link; link != 0 && len(hooks) > 0 && node.Is6() == underlay6 {
			t.addHost(node, routes[node], d.Tunnel)
			nics[link] = true
		}
	}
	for _, name := range d.Mesh.ClientLinks {
		if link := ifindexes[""][name]; link != 0 && len(t.ports) > 0 {
			nics[link] = true
		}
	}
	for link := range nics {
		hooks = append(hooks, hook{program: fromWire, index: link})
	}
	return t, hooks
}

// taskInterface is a task's interface with the task's ID.
type taskInterface struct {
	vxlan.Interface
	task string
}

// interfacesOf returns the tasks' interfaces by network.
func interfacesOf(all []vxlan.Sandbox) map[string][]taskInterface {
	out := map[string][]taskInterface{}
	for _, s := range all {
		for _, i := range s.Interfaces {
			if i.Sub.Parent == "" { // the frames of macvlan and ipvlan interfaces do not pass through the host
				out[i.NetworkID] = append(out[i.NetworkID], taskInterface{i, s.ID})
			}
		}
	}
	return out
}

// addPeers adds the FDB entries of endpoints on other nodes.
func (t tables) addPeers(n vxlan.Network, routes map[netip.Addr]vxlan.Underlay) {
	for _, f := range n.Forwards() {
		if to, ok := remoteEntry(n, f.VTEP, routes); ok {
			if key, err := fdbKey(n.VNI, f.MAC); err == nil {
				t.fdb[key] = to
			}
		}
	}
	for _, p := range n.Peers {
		t.addNeighbors(n, p.MAC, p.Addrs...)
	}
}

// addNeighbors adds the IPv6 addresses of an endpoint on the ingress network. If two endpoints have the same address,
// the first endpoint wins, as in the neighbor table of the VXLAN device.
func (t tables) addNeighbors(n vxlan.Network, mac string, addrs ...netip.Addr) {
	if n.Balancer == nil {
		return
	}
	for _, a := range addrs {
		if _, taken := t.neighbors[toAddress(a)]; a.Is6() && !taken {
			if key, err := fdbKey(n.VNI, mac); err == nil {
				t.neighbors[toAddress(a)] = key
			}
		}
	}
}

// remoteEntry returns the FDB entry for endpoints behind a VTEP. ok is false if the VTEP has another address family, or
// has no route.
func remoteEntry(n vxlan.Network, vtep netip.Addr, routes map[netip.Addr]vxlan.Underlay) (to bpfFdbEntry, ok bool) {
	route := routes[vtep]
	mtu := min(n.MTU, route.MTU-vxlanOverhead(vtep))
	if vtep.Is4() != n.Local.Is4() || mtu <= 0 {
		return to, false
	}
	to = bpfFdbEntry{Vtep: vtepKey(vtep), HostIfindex: uint32(route.Link), Mtu: uint16(mtu)}
	if route.Layer3 {
		to.Layer3 = 1
	}
	return to, true
}

// addTasks adds the local tasks of a network, and returns their hooks.
func (t tables) addTasks(n vxlan.Network, tasks []taskInterface, ifindexes map[string]int, transit uint32) []hook {
	var hooks []hook
	remoteMACs := map[string]bool{} // as in the bridge, a MAC address has only one location
	for _, f := range n.Forwards() {
		remoteMACs[f.MAC] = true
	}
	for _, i := range tasks {
		link := vxlan.TaskPort(i.task, i.Interface)
		key, err := fdbKey(n.VNI, i.MAC)
		if ifindexes[link] == 0 || err != nil || remoteMACs[strings.ToLower(i.MAC)] {
			continue
		}
		t.fdb[key] = bpfFdbEntry{HostIfindex: transit, TaskIfindex: uint32(ifindexes[link])}
		t.sources[bpfSourceKey{Vni: key.Vni, Ifindex: uint32(ifindexes[link])}] = sourceAddrs(i.Interface, key.Mac)
		for _, p := range i.Addrs {
			t.addNeighbors(n, i.MAC, p.Addr())
		}
		hooks = append(hooks, hook{fromTask, n.Namespace, ifindexes[link], &n})
	}
	return hooks
}

func fdbKey(vni uint32, mac string) (e bpfFdbKey, err error) {
	addr, err := net.ParseMAC(mac)
	if err == nil && len(addr) != len(e.Mac) {
		err = fmt.Errorf("%s is not an Ethernet MAC address", mac)
	}
	copy(e.Mac[:], addr)
	e.Vni = toVNI(vni)
	return e, err
}

// sourceAddrs returns the source addresses that a task may use on the fast path: the first address of each family.
func sourceAddrs(iface vxlan.Interface, mac [6]uint8) bpfSourceAddrs {
	s := bpfSourceAddrs{Mac: mac}
	for _, p := range iface.Addrs {
		a := p.Addr()
		if a.Is4() && s.Ip4 == 0 {
			s.Ip4 = toIP4(a)
		} else if a.Is6() && s.Ip6 == [4]uint32{} {
			s.Ip6 = toAddress(a).Ip
		}
	}
	return s
}

// toIP4 returns an IPv4 address in network byte order.
func toIP4(a netip.Addr) uint32 { b := a.As4(); return binary.NativeEndian.Uint32(b[:]) }

// toAddress converts an address of either family to the format of the maps.
func toAddress(a netip.Addr) (out bpfAddress) {
	b := a.As16()
	for i := range out.Ip {
		out.Ip[i] = binary.NativeEndian.Uint32(b[4*i:])
	}
	return out
}

// addr is the inverse of toAddress.
func (a bpfAddress) addr() netip.Addr {
	var b [16]byte
	for i, word := range a.Ip {
		binary.NativeEndian.PutUint32(b[4*i:], word)
	}
	return netip.AddrFrom16(b).Unmap()
}

// toVNI returns a VNI in the format of the VXLAN header, where a reserved byte follows it.
func toVNI(vni uint32) uint32 {
	return binary.NativeEndian.Uint32(binary.BigEndian.AppendUint32(nil, vni<<8))
}

func htons(port uint16) uint16 {
	return binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, port))
}
