package fastpath

import (
	"net/netip"
	"slices"
)

// Direct says where the node of a task answers clients of the routing mesh itself, from the address of the node that
// they have called (direct return). Both nodes must have the port. It holds for clients that call a node's VTEP, on
// connections that the programs have opened.
type Direct struct {
	// Ports has the published ports, and Nodes the VTEPs of those that can send with this node's address.
	Ports []ProtocolPort
	Nodes []netip.Addr
	// Tasks has the ports of this node's tasks to which Ports lead, each for one of them only.
	Tasks []DirectTask
}

// DirectTask is the port of a task, at its IPv4 address on the ingress network, with the published one that leads
// there.
type DirectTask struct {
	Published ProtocolPort
	At        netip.AddrPort
}

func (d Direct) equal(o Direct) bool {
	return slices.Equal(d.Ports, o.Ports) && slices.Equal(d.Nodes, o.Nodes) && slices.Equal(d.Tasks, o.Tasks)
}

// addDirect adds direct return to tables that have the ports and the tasks of the ingress network.
func (t tables) addDirect(vni uint32, d Direct) {
	for _, p := range d.Ports {
		key := programPublished{Port: toPort(p.Port), Proto: p.Protocol, Kind: published4}
		if flags, carried := t.ports[key]; carried && flags&hostMode == 0 {
			t.ports[key] |= direct
		}
	}
	for _, node := range d.Nodes {
		if node.Is4() {
			t.directHosts[toIP4(node)] = 0
		}
	}
	answering := map[uint32]bool{}
	for _, task := range d.Tasks {
		at := programServer{Address: toAddress(task.At.Addr()), Port: toPort(task.At.Port()),
			Proto: task.Published.Protocol}
		t.directPorts[at], answering[toIP4(task.At.Addr())] = toPort(task.Published.Port), true
	}
	for port, source := range t.sources {
		if port.Vni == vni && answering[source.Ip4] {
			source.Direct = 1
			t.sources[port] = source
		}
	}
}
