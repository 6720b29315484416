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

// Desired is what the programs should carry on a node.
type Desired struct {
	vxlan.Desired
	// Nodes has the VTEPs of the cluster's nodes. Frames of others are not taken.
	Nodes []netip.Addr
	Mesh  Mesh
}

// SameHost reports whether two states differ at most in the overlay.
func (d Desired) SameHost(o Desired) bool {
	return slices.Equal(d.Nodes, o.Nodes) && d.Mesh.equal(o.Mesh)
}

// hook is a link to which a program is to be attached.
type hook struct {
	program   string
	namespace string
	index     int            // of the link
	network   *vxlan.Network // whose settings the program has. nil for the host's own links
}

// relays reports whether other programs depend on this one: it takes frames at a network's shortcut, or the answers
// that reach the balancer or the gateway bridge.
func (h hook) relays() bool { return h.program != fromTask && h.program != fromWire }

// pin returns the name of the file that keeps the program attached.
func (h hook) pin() string {
	number := "host"
	if h.network != nil {
		number = strconv.FormatUint(uint64(h.network.VNI), 10)
	}
	return h.program + "_" + number + "_" + strconv.Itoa(h.index)
}

// indexes finds links by namespace and name.
type indexes map[string]map[string]int

// plan returns what the programs need to know, and where they belong. It leaves out what has no link yet, and the nodes
// to which no link leads or whose link is too small: their frames take the way over the bridge.
func plan(d Desired, at indexes, routes map[netip.Addr]vxlan.Underlay) (tables, []hook) {
	t := newTables()
	var hooks []hook
	cards, interfaces := map[int]bool{}, interfacesOf(d.Sandboxes)
	for _, n := range d.Networks {
		if !n.Shortcut {
			continue
		}
		inner, outer := at[n.Namespace][vxlan.ShortcutLink], at[""][vxlan.ShortcutPort(n.ID)]
		if inner == 0 || outer == 0 {
			continue
		}
		hooks = append(hooks, hook{toWire, "", outer, &n},
			hook{toTask, n.Namespace, inner, &n})
		t.addPeers(n, routes)
		hooks = append(hooks, t.addTasks(n, interfaces[n.ID], at[n.Namespace], uint32(outer))...)
		if bridge := at[n.Namespace][vxlan.BridgeName]; n.Balancer != nil && bridge != 0 {
			t.addMesh(n, uint32(outer), d.Mesh)
			t.addDirect(toVNI(n.VNI), d.Mesh.Direct)
			hooks = append(hooks, hook{fromBridge, n.Namespace, bridge, &n})
		}
	}
	if d.onlyHostMode() {
		t.addPorts(d.Mesh)
	}
	if len(t.ports) > 0 {
		hooks = append(hooks, t.addGatewayPorts(hostModeInterfaces(d), at[""])...)
	}
	six := hostSettings(d).self.Is6()
	for _, node := range d.Nodes {
		if link := routes[node].Link; link != 0 && len(hooks) > 0 && node.Is6() == six {
			t.addHost(node, link)
			cards[link] = true
		}
	}
	for _, name := range d.Mesh.ClientLinks {
		if link := at[""][name]; link != 0 && len(t.ports) > 0 {
			cards[link] = true
		}
	}
	for link := range cards {
		hooks = append(hooks, hook{program: fromWire, index: link})
	}
	return t, hooks
}

// taskInterface is a task's interface with the task's id.
type taskInterface struct {
	vxlan.Interface
	task string
}

// interfacesOf returns the tasks' interfaces by network.
func interfacesOf(all []vxlan.Sandbox) map[string][]taskInterface {
	out := map[string][]taskInterface{}
	for _, s := range all {
		for _, i := range s.Interfaces {
			if i.Sub.Parent == "" { // its frames do not pass the host
				out[i.NetworkID] = append(out[i.NetworkID], taskInterface{i, s.ID})
			}
		}
	}
	return out
}

// addPeers adds the ways to endpoints on other nodes.
func (t tables) addPeers(n vxlan.Network, routes map[netip.Addr]vxlan.Underlay) {
	for _, f := range n.Forwards() {
		if to, ok := destinationAt(n, f.VTEP, routes); ok {
			if key, err := endpointOf(n.VNI, f.MAC); err == nil {
				t.ways[key] = to
			}
		}
	}
	for _, p := range n.Peers {
		t.addNeighbors(n, p.MAC, p.Addrs...)
	}
}

// addNeighbors adds the IPv6 addresses of an endpoint, if the network has the balancer. The first endpoint keeps an
// address, as in the tables of the VXLAN device.
func (t tables) addNeighbors(n vxlan.Network, mac string, addrs ...netip.Addr) {
	if n.Balancer == nil {
		return
	}
	for _, a := range addrs {
		if _, taken := t.neighbors[toAddress(a)]; a.Is6() && !taken {
			if key, err := endpointOf(n.VNI, mac); err == nil {
				t.neighbors[toAddress(a)] = key
			}
		}
	}
}

// destinationAt returns the destination of frames for endpoints behind a VTEP. There is none if the link to it is too
// small for the network's frames.
func destinationAt(n vxlan.Network, vtep netip.Addr, routes map[netip.Addr]vxlan.Underlay) (to programDestination,
	ok bool) {
	if vtep.Is4() != n.Local.Is4() || n.MTU+overhead(vtep) > routes[vtep].MTU {
		return to, false
	}
	return programDestination{Vtep: vtepKey(vtep)}, true
}

// addTasks adds the tasks of this node that are on a network.
func (t tables) addTasks(n vxlan.Network, tasks []taskInterface, at map[string]int, shortcut uint32) (hooks []hook) {
	elsewhere := map[string]bool{} // as the bridge does: an address leads to one place only
	for _, f := range n.Forwards() {
		elsewhere[f.MAC] = true
	}
	for _, i := range tasks {
		link := vxlan.TaskPort(i.task, i.Interface)
		key, err := endpointOf(n.VNI, i.MAC)
		if at[link] == 0 || err != nil || elsewhere[strings.ToLower(i.MAC)] {
			continue
		}
		t.ways[key] = programDestination{Shortcut: shortcut, Port: uint32(at[link])}
		t.sources[programTaskport{Vni: key.Vni, Index: uint32(at[link])}] = sourceOf(i.Interface, key.Mac)
		for _, p := range i.Addrs {
			t.addNeighbors(n, i.MAC, p.Addr())
		}
		hooks = append(hooks, hook{fromTask, n.Namespace, at[link], &n})
	}
	return hooks
}

func endpointOf(vni uint32, mac string) (e programEndpoint, err error) {
	addr, err := net.ParseMAC(mac)
	if err == nil && len(addr) != len(e.Mac) {
		err = fmt.Errorf("%s is not an Ethernet MAC address", mac)
	}
	copy(e.Mac[:], addr)
	e.Vni = toVNI(vni)
	return e, err
}

// sourceOf returns the addresses with which a task may send past the bridge: the first of each family.
func sourceOf(iface vxlan.Interface, mac [6]uint8) programSource {
	s := programSource{Mac: mac}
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

// toIP4 returns an IPv4 address as it is on the wire.
func toIP4(a netip.Addr) uint32 { b := a.As4(); return binary.NativeEndian.Uint32(b[:]) }

// toAddress returns an address of either family as the programs have it.
func toAddress(a netip.Addr) (out programAddress) {
	b := a.As16()
	for i := range out.Ip {
		out.Ip[i] = binary.NativeEndian.Uint32(b[4*i:])
	}
	return out
}

// addr is the inverse of toAddress.
func (a programAddress) addr() netip.Addr {
	var b [16]byte
	for i, word := range a.Ip {
		binary.NativeEndian.PutUint32(b[4*i:], word)
	}
	return netip.AddrFrom16(b).Unmap()
}

// toVNI returns a VNI as it is in the VXLAN header, where a byte follows it.
func toVNI(vni uint32) uint32 {
	return binary.NativeEndian.Uint32(binary.BigEndian.AppendUint32(nil, vni<<8))
}

func toPort(port uint16) uint16 {
	return binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, port))
}
