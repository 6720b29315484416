package netview

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/dataplane/trace"
	"shoal/overlay/endpoint"
	"shoal/overlay/vxlan"
)

// This file adds service addresses to traces: static addresses, macvlan and ipvlan networks, and outbound gateways.

// taskInterface describes an interface of a local task.
func (b *worldBuilder) taskInterface(namespace string, i vxlan.Interface) trace.Interface {
	out := trace.Interface{Name: i.Name, Addrs: i.Addrs, Network: i.NetworkID, Parent: i.Sub.Parent,
		Bridged: i.Sub.Mode == "bridge"}
	if i.LAN != "" {
		out.LAN, out.Down = b.s.network(i.LAN), b.o.down[vxlan.LinkID{Namespace: namespace, Name: i.Name}]
		for _, n := range i.Neighbors {
			out.HostAddrs = append(out.HostAddrs, n.Addr)
		}
	}
	return out
}

// hostDevice returns the host's planned device with a name, or the zero value.
func (b *worldBuilder) hostDevice(name string) vxlan.HostDevice {
	for _, d := range b.desired.Overlay.HostDevices {
		if d.Name == name {
			return d
		}
	}
	return vxlan.HostDevice{}
}

// gatewayOf returns the outbound gateway of a local task, or the zero value.
func (b *worldBuilder) gatewayOf(taskID string) trace.Gateway {
	o := b.desired.OutboundOf(taskID)
	if o == nil {
		return trace.Gateway{}
	}
	device := b.hostDevice(vxlan.OutboundLink)
	g := trace.Gateway{Name: o.Gateway.String(), Lost: o.Lost, Node: b.s.node(o.NodeID), VNI: device.Tunnel.VNI,
		Port: device.Tunnel.Port}
	for _, entry := range device.Forward {
		if n := b.s.Nodes[o.NodeID]; n != nil && n.DataPathAddr.Unmap() == entry.VTEP {
			g.VTEP = entry.VTEP
		}
	}
	return g
}

// gatewayNotes names the sender's outbound gateway, for a trace that ends before it reaches the host.
func (s *Sources) gatewayNotes(from origin) []string {
	if from.task == nil {
		return nil
	}
	switch o := s.Syncer.Desired().OutboundOf(from.task.Task.ID); {
	case o == nil:
		return nil
	case o.Lost != "":
		return []string{fmt.Sprintf("external DNS queries and connections of %s fail: %s", from.name, o.Lost)}
	default:
		return []string{fmt.Sprintf("external DNS queries and connections of %s use the %s", from.name, o.Gateway)}
	}
}

// lanNodes returns the nodes whose tasks may have one of the addresses on a macvlan or ipvlan network. A worker does
// not know the driver of a network that its own tasks do not use.
func (s *Sources) lanNodes(addrs []netip.AddrPort) (ids []string) {
	listed := func(a netip.Addr) bool {
		return slices.ContainsFunc(addrs, func(to netip.AddrPort) bool { return to.Addr() == a })
	}
	for _, r := range s.View().All() {
		for _, a := range r.Value.Attachments {
			n := s.Networks[a.NetworkID]
			mayBeLAN := n == nil || api.IsLAN(&n.Network)
			if r.Key != endpoint.NodeKey && mayBeLAN && slices.ContainsFunc(a.Addrs, listed) {
				ids = append(ids, r.Owner)
			}
		}
	}
	if s.Manager == nil {
		return ids
	}
	for _, t := range s.Manager.Tasks() { // a task that waits for its address has no endpoint record
		for _, a := range t.NetworksAttachments {
			if t.NodeID != "" && t.DesiredState == swarm.TaskStateRunning && api.IsLAN(&a.Network) &&
				slices.ContainsFunc(a.Addresses, func(p netip.Prefix) bool { return listed(p.Addr()) }) {
				ids = append(ids, t.NodeID)
			}
		}
	}
	return ids
}

// isLAN reports whether the network with a name is a macvlan or ipvlan network of the cluster.
func (s *Sources) isLAN(name string) bool {
	for _, n := range s.Networks {
		if n.Spec.Name == name {
			return api.IsLAN(&n.Network)
		}
	}
	return false
}

// vacantService returns the service that has an address for its task, if no task uses the address.
func (s *Sources) vacantService(a netip.Addr) *api.Service {
	for _, e := range s.endpoints() {
		if slices.Contains(e.Addrs, a) {
			return nil
		}
	}
	for _, service := range s.Services {
		for _, v := range service.Endpoint.VirtualIPs {
			if n := s.Networks[v.NetworkID]; v.Addr.Addr() == a && n != nil && service.LendsAddrs(&n.Network) {
				return service
			}
		}
	}
	return nil
}
