package fastpath

import (
	"net/netip"
	"slices"
)

// DirectReturn configures direct return: a task's node replies straight to a client of the routing mesh, with the
// address of the entry node as the source. The port must be listed on both nodes. Direct return applies only to
// connections to a node's VTEP that eBPF has set up.
type DirectReturn struct {
	// Ports contains the published ports. Nodes contains the VTEPs of the nodes that can send with this node's address.
	Ports []ProtocolPort
	Nodes []netip.Addr
	// Tasks contains the local backends of Ports. A backend can belong to only one published port.
	Tasks []DirectTask
}

// DirectTask is a backend, with its IPv4 address on the ingress network, and its published port.
type DirectTask struct {
	Published ProtocolPort
	At        netip.AddrPort
}

func (d DirectReturn) equal(o DirectReturn) bool {
	return slices.Equal(d.Ports, o.Ports) && slices.Equal(d.Nodes, o.Nodes) && slices.Equal(d.Tasks, o.Tasks)
}

// addDirect adds direct return. The tables must already contain the ports and the tasks of the ingress network.
func (t tables) addDirect(vni uint32, d DirectReturn) {
	for _, p := range d.Ports {
		key := bpfPortKey{Port: htons(p.Port), Proto: p.Protocol, Kind: portKindPublished4}
		if flags, ok := t.ports[key]; ok && flags&portFlagHostMode == 0 {
			t.ports[key] |= portFlagDirectReturn
		}
	}
	for _, node := range d.Nodes {
		if node.Is4() {
			t.directHosts[toIP4(node)] = 0
		}
	}
	directTasks := map[uint32]bool{}
	for _, task := range d.Tasks {
		key := bpfBackendKey{Address: toAddress(task.At.Addr()), Port: htons(task.At.Port()),
			Proto: task.Published.Protocol}
		t.directPorts[key] = htons(task.Published.Port)
		directTasks[toIP4(task.At.Addr())] = true
	}
	for port, source := range t.sources {
		if port.Vni == vni && directTasks[source.Ip4] {
			source.DirectReturn = 1
			t.sources[port] = source
		}
	}
}
