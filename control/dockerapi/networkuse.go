package dockerapi

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/access"
	"shoal/control/alloc"
	"shoal/control/api"
	"shoal/control/store"
)

// usersOf returns the services on the network. On the ingress network these are the services with a port in the
// routing mesh or a host name.
func usersOf(v *store.View, n *api.Network) []*api.Service {
	if !n.Spec.Ingress {
		return v.ServicesByNetwork(n.ID)
	}
	return slices.DeleteFunc(v.ServicesClaimingPorts(), func(s *api.Service) bool { return !needsIngress(&s.Spec) })
}

// describeUse adds the nodes that take part in the network, and the containers on it that run on this node, self. If
// verbose, it also adds the services on the network with their running tasks.
func describeUse(c access.Caller, v *store.View, out *network.Inspect, self string, verbose bool) {
	n := v.Network(out.ID)
	if n == nil {
		return
	}
	peers := map[string]network.PeerInfo{}
	services := map[string]network.ServiceInfo{}
	for _, s := range usersOf(v, n) {
		if c.Sees(v, api.KeyOf(s)) { // a deployer can share a network with other stacks
			services[s.Spec.Name] = serviceInfo(s, n.ID)
		}
	}
	for _, t := range v.TasksByNetwork(n.ID) {
		addr, ok := addressIn(t, n.ID)
		node := v.Node(t.NodeID)
		if !ok || node == nil || !c.Sees(v, api.KeyOf(t)) {
			continue
		}
		peers[node.ID] = peerInfo(node)
		if t.NodeID == self {
			addContainer(out, t, n.ID)
		}
		if info, known := services[t.ServiceName]; known && t.ShouldRun() && t.Status.State == swarm.TaskStateRunning {
			info.Tasks = append(info.Tasks, network.Task{
				Name: taskName(t), EndpointID: t.ID, EndpointIP: addr,
				Info: map[string]string{"Host IP": peers[node.ID].IP.String()},
			})
			services[t.ServiceName] = info
		}
	}
	for _, p := range peers {
		out.Peers = append(out.Peers, p)
	}
	slices.SortFunc(out.Peers, func(x, y network.PeerInfo) int { return strings.Compare(x.Name, y.Name) })
	if !verbose {
		return
	}
	for _, info := range services {
		slices.SortFunc(info.Tasks, func(x, y network.Task) int { return strings.Compare(x.Name, y.Name) })
	}
	out.Services = services
}

// describeAddresses adds how many addresses of the network are in use.
func describeAddresses(v *store.View, out *network.Inspect) {
	n := v.Network(out.ID)
	if n == nil {
		return
	}
	out.Status = &network.Status{IPAM: network.IPAMStatus{Subnets: network.SubnetStatuses{}}}
	for _, u := range alloc.UsageOf(v, n) {
		out.Status.IPAM.Subnets[u.Subnet] = network.SubnetStatus{IPsInUse: u.InUse, DynamicIPsAvailable: u.Free}
	}
}

// hardwareAddr returns the MAC address that nodes give to the endpoint with the IPv4 address.
func hardwareAddr(addr netip.Addr) network.HardwareAddr {
	raw := addr.As4()
	return append(network.HardwareAddr{0x02, 0x42}, raw[:]...)
}

// AddContainers lists tasks of this node as containers on a network, if they have addresses there.
func AddContainers(out *network.Inspect, tasks []*api.Task) {
	for _, t := range tasks {
		if _, on := addressIn(t, out.ID); on {
			addContainer(out, t, out.ID)
		}
	}
}

// addContainer lists a task of this node as a container on the network.
func addContainer(out *network.Inspect, t *api.Task, networkID string) {
	c := t.Status.ContainerStatus
	if c == nil || c.ContainerID == "" {
		return
	}
	shown := network.EndpointResource{Name: taskName(t), EndpointID: t.ID}
	for _, a := range t.NetworksAttachments {
		for _, p := range a.Addresses {
			switch {
			case a.Network.ID != networkID:
			case p.Addr().Is4():
				shown.IPv4Address, shown.MacAddress = p, hardwareAddr(p.Addr())
			default:
				shown.IPv6Address = p
			}
		}
	}
	out.Containers[c.ContainerID] = shown
}

func serviceInfo(s *api.Service, networkID string) network.ServiceInfo {
	info := network.ServiceInfo{Ports: []string{}, Tasks: []network.Task{}}
	for _, ip := range s.Endpoint.VirtualIPs {
		// The field holds one address. The first one is IPv4 if the network has IPv4.
		if ip.NetworkID == networkID && !info.VIP.IsValid() {
			info.VIP = ip.Addr.Addr()
		}
	}
	for _, p := range s.Endpoint.Ports {
		if p.PublishMode == swarm.PortConfigPublishModeIngress {
			info.Ports = append(info.Ports, fmt.Sprintf("Target: %d, Publish: %d", p.TargetPort, p.PublishedPort))
		}
	}
	return info
}

func addressIn(t *api.Task, networkID string) (netip.Addr, bool) {
	for _, a := range t.NetworksAttachments {
		if a.Network.ID == networkID && len(a.Addresses) > 0 {
			return a.Addresses[0].Addr(), true
		}
	}
	return netip.Addr{}, false
}

// peerInfo returns a node's short id and its tunnel address.
func peerInfo(n *api.Node) network.PeerInfo {
	addr := n.DataPathAddr
	if !addr.IsValid() {
		// The node has not reported its tunnel address yet: show its own address.
		addr, _ = netip.ParseAddr(n.Status.Addr)
	}
	name := n.ID
	if len(name) > 12 {
		name = name[:12]
	}
	return network.PeerInfo{Name: name, IP: addr}
}
