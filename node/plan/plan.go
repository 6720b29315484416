// Package plan computes the desired state of a node's network: overlay interfaces, load balancers, firewall rules and
// DNS records. Its input is the node's own configuration, the assignments from the managers, the local tasks that have
// a network namespace, and the endpoint table. It translates these control objects into the models of overlay,
// dataplane and dns. Package agent does the same for a task's container.
//
// [Compile] is pure: it never reads the clock or accesses the kernel. Package netsync applies the result.
package plan

import (
	"cmp"
	"net/netip"
	"slices"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/dataplane/hostfirewall"
	"shoal/dataplane/httpproxy"
	"shoal/dataplane/lb"
	"shoal/dataplane/netpolicy"
	"shoal/dataplane/relay"
	"shoal/dns/zone"
	"shoal/overlay/endpoint"
	"shoal/overlay/fastpath"
	"shoal/overlay/vxlan"
)

// Input is everything that the desired state depends on.
type Input struct {
	Self     Self
	Networks []*api.Network
	Services []*api.Service
	Nodes    []*api.Node
	// Bridges are the networks that the node has by itself, sorted by id.
	Bridges []*api.Network
	Local   []Local
	// Records are all live endpoint records, including the node's own. Nobody modifies them.
	Records []*endpoint.Record
	// FailedNodes contains the nodes that gossip counts as failed.
	FailedNodes map[string]bool
	// Encryption has the keys for encrypted networks.
	Encryption Encryption
	// HTTP configures the HTTP proxy.
	HTTP api.HTTPSettings
	// Floating contains the floating addresses, sorted by ID.
	Floating []*api.Address
	// Holders contains the ID of the node that holds each floating IP address, as far as gossip knows.
	Holders map[netip.Addr]string
	// Unresponsive contains the outbound gateways whose machine does not respond.
	Unresponsive map[string]bool
	// RemovedServices contains the last versions of removed services by ID. Their stopping tasks keep their policy.
	RemovedServices map[string]*api.Service
}

// Self describes the node for which Compile plans.
type Self struct {
	ID     string
	Number uint32
	// VTEP is the node's data path address, and MTU that of its link, in bytes.
	VTEP netip.Addr
	MTU  int
	// PrivateVTEP is the host's address to which 1:1 NAT forwards VTEP. It is zero without NAT.
	PrivateVTEP netip.Addr
	// Tunneled is set on a tunnel node. TunnelMTU is the MTU of api.NodeTunnelLink, or 0 if the node lacks that link.
	Tunneled  bool `json:",omitempty"`
	TunnelMTU int  `json:",omitempty"`
	// Ports are those of the swarm.
	Ports api.Ports
	// Probes is set if the node tests the data path, which needs the probe network.
	Probes bool
	// SoftwareChecksums is set if the node's network card corrupts the checksums of tunnelled packets.
	SoftwareChecksums bool
	// FastPath is set if programs carry the frames of tasks past the bridges.
	FastPath bool
	// DirectReturn is set if the nodes of tasks answer clients of the routing mesh themselves, unless a service says
	// otherwise.
	DirectReturn bool
	// Addrs are the node's own addresses by link. They are needed only if some port is published on chosen addresses.
	Addrs map[string][]netip.Addr
	// Parents is the result of ParentsOf.
	Parents []api.LANInterface `json:"-"`
	// SourceRouted is the result of HostSettings.SourceRouted.
	SourceRouted []netip.Prefix `json:"-"`
	// NamespaceDir is the directory in which namespaces are mounted.
	NamespaceDir string
	// GatewaySubnet is the subnet of the gateway bridge. If it is invalid, that of GatewayPrefix applies.
	GatewaySubnet netip.Prefix `json:"-"`
	// GatewayMTU is the MTU of the gateway bridge, in bytes.
	GatewayMTU int
	// BridgesFiltered is set if frames on the host's bridges pass its IP filters.
	BridgesFiltered bool
	// RequiresSNAT is set if the node's kernel does not support the return path.
	RequiresSNAT bool
	// EarlyDemux is set if the kernel may look sockets up before it has translated a packet's addresses, because it
	// drops what it found if that was wrong.
	EarlyDemux bool
	// Untracked is set if tasks may do without connection tracking.
	Untracked bool
	// TrackedReturnPath is set if the node uses no eBPF programs for the return path. Tasks on the ingress network then
	// need connection tracking even if Untracked is set.
	TrackedReturnPath bool `json:"-"`
	// NoBridgeFilter is set if the kernel cannot filter frames on bridges.
	NoBridgeFilter bool
	// NoIPv6 is the reason why the node's tasks have no IPv6 at all. NoIPv6Outside is the reason why they have it
	// only inside of their networks: the host's namespace does not route it. Both are "" if IPv6 works.
	NoIPv6, NoIPv6Outside string
}

// Local is a task of this node that has a network namespace.
type Local struct {
	Task      *api.Task
	Namespace string
	// Gateway is the task's address on the gateway bridge, invalid if it has no interface there.
	Gateway netip.Prefix
	// DNSPort is the port of the task's name server on 127.0.0.11, 0 if it has none.
	DNSPort uint16
	// Live is set while the task's process runs and accepts traffic on its host ports.
	Live bool
	// Tracked is set if the namespace used connection tracking when the node found it. It goes on with that, because
	// open connections may depend on it.
	Tracked bool
	// SelfManaged is as in vxlan.Sandbox.
	SelfManaged bool
	// LANBlocked is set while the task must not use its addresses on a macvlan or ipvlan network.
	LANBlocked bool `json:",omitempty"`
}

// Output is the desired state of the node's network.
type Output struct {
	Overlay   vxlan.Desired
	Balancers []lb.Desired
	Firewalls []hostfirewall.Firewall
	Zone      zone.Model
	// Relays are the published ports that the kernel cannot forward.
	Relays []relay.Port `json:",omitempty"`
	// Proxy is nil if the node runs no HTTP proxy.
	Proxy *Proxy `json:",omitempty"`
	// Policies contains the local tasks that have a network policy, sorted by ID.
	Policies []netpolicy.Task `json:",omitempty"`
	// AwaitServices lists the networks on which a starting task can be missing from inbound rules, because its record
	// arrived before its service. The node must not confirm records on these networks yet.
	AwaitServices []string `json:",omitempty"`
	// NodePrefixes contains the addresses of the nodes and of the gateway bridge if a task has egress rules. A DNS
	// response never allows them, because the owner of an allowed name could point it at a node (DNS rebinding).
	NodePrefixes []netip.Prefix `json:",omitempty"`
	// Floating contains the floating addresses for which the host's firewall has rules.
	Floating []*api.Address `json:",omitempty"`
	// Outbound contains the outbound gateways of the local tasks.
	Outbound []Outbound `json:",omitempty"`
	// Direct has the ports for which direct return is wanted, without nodes.
	Direct fastpath.DirectReturn
	// TunneledVTEPs contains the sorted VTEPs that this node reaches only through api.NodeTunnelLink.
	TunneledVTEPs []netip.Addr `json:",omitempty"`
	// SendingEpoch is the newest epoch of keys under which this node already sends to all of its partners.
	SendingEpoch uint64
	// Blocked has the reason for each network that the node does not carry, by network id.
	Blocked map[string]string
	// Displaced describes the ports of services that are not published here, because containers have them or because
	// the node lacks their addresses.
	Displaced []api.Condition
}

// Compile computes the desired state from the input. The order of the input's lists does not matter.
func Compile(in Input) Output { return new(Planner).Compile(in) }

// compiler has what the output is compiled from, indexed, and the parts of the output that outlast a change of records.
type compiler struct {
	in           Input // without records and services, local tasks by id
	networks     map[string]*api.Network
	nodes        map[string]*api.Node
	parsedLabels map[string]labels.Settings // parsed labels of services, by id; filled on demand
	// assigned has the services of the input by id, services the same as this node can serve them, and publishing
	// those of these with ports.
	assigned, services, publishing map[string]*api.Service
	outboundServices               map[string]*api.Service // those with labels.Outbound
	servicesByName                 map[string]*api.Service
	named                          map[string]string             // network ids by name
	aliases                        map[serviceOnNetwork][]string // of the services that have names on a network
	used                           []*api.Network                // the networks this node takes part in, by id
	ingress                        *api.Network
	deadNodes                      map[string]bool    // other nodes that are down for the managers
	meshPorts                      []meshPort         // the ports of the routing mesh, by service name
	reserved                       []api.ReservedPort // ports of the nodes themselves, which services may not use
	others                         []*api.Node        // the other nodes, by number
	numbers                        map[string]uint32
	encrypted                      []*api.Network // the used networks that are encrypted
	blocked                        map[string]string

	claims    map[addressOnNetwork]claim
	endpoints map[serviceOnNetwork][]endpointAt // without lost tasks; without a service id: containers
	starting  map[serviceOnNetwork][]endpointAt // those of tasks that get no connections yet
	kept      map[serviceOnNetwork][]endpointAt // those of lost tasks that keep their connections
	snatNodes int                               // how many nodes need clients of published ports masqueraded
	partners  map[string]int                    // how many endpoints other nodes have on encrypted networks, by node

	lists map[string]*networkLists // by network, of those in use
	// local is the output without lists. Its part for encrypted networks is behind if partnersChanged is set.
	local           Output
	partnersChanged bool
	// joined has the balanced services of tasks on several networks, by the ids of these.
	joined     map[string][]*lb.Service
	http       proxyPlan
	allowLists allowLists
}

func newCompiler(in Input) *compiler {
	if in.Self.NoIPv6 != "" {
		in = withoutIPv6(in)
	}
	c := &compiler{
		in: in, networks: map[string]*api.Network{}, nodes: map[string]*api.Node{},
		parsedLabels: map[string]labels.Settings{}, servicesByName: map[string]*api.Service{},
		services: map[string]*api.Service{}, aliases: map[serviceOnNetwork][]string{}, deadNodes: map[string]bool{},
		numbers: map[string]uint32{}, claims: make(map[addressOnNetwork]claim, len(in.Records)),
		endpoints: make(map[serviceOnNetwork][]endpointAt, len(in.Services)),
		starting:  map[serviceOnNetwork][]endpointAt{},
		kept:      map[serviceOnNetwork][]endpointAt{},
		partners:  map[string]int{}, lists: map[string]*networkLists{}, named: map[string]string{},
		assigned: map[string]*api.Service{}, publishing: map[string]*api.Service{},
		http: proxyPlan{services: map[string]*api.Service{}, pools: map[string]map[string]*httpproxy.Pool{}},
	}
	c.outboundServices = map[string]*api.Service{}
	c.in.Records = nil
	for _, n := range in.Networks {
		c.networks[n.ID] = n
		if n.Spec.Ingress && !n.Removed {
			c.ingress = n
		}
	}
	for _, n := range in.Nodes {
		c.nodes[n.ID] = n
		if n.Status.State == "down" && n.ID != in.Self.ID { // this node is evidently up
			c.deadNodes[n.ID] = true
		}
	}
	c.indexNodes()
	c.indexServices()
	c.reserved = api.ReservedPorts(c.in.Self.Ports, c.in.Nodes)
	c.meshPorts = c.findMeshPorts()
	c.setLocal(in.Self.Addrs, in.Local)
	for _, n := range c.used {
		c.lists[n.ID] = &networkLists{}
	}
	return c
}

func (c *compiler) indexServices() {
	for id, n := range c.networks {
		if !n.Removed {
			c.named[n.Spec.Name] = id
		}
	}
	for _, s := range c.in.Services {
		c.addService(s)
	}
	c.in.Services = nil
}

// addService lists a service, and its aliases by the networks of its tasks.
func (c *compiler) addService(s *api.Service) {
	if c.assigned[s.ID] = s; c.in.Self.NoIPv6 != "" {
		s = serviceWithoutIPv6(s)
	}
	c.services[s.ID], c.servicesByName[s.Spec.Name] = s, s
	if len(s.Endpoint.Ports) > 0 {
		c.publishing[s.ID] = s
	}
	if s.Spec.Labels[labels.Outbound] != "" {
		c.outboundServices[s.ID] = s
	}
	if s.ServesHTTP() {
		c.http.services[s.ID], c.http.sites = s, nil
	} else if s.UsesProxy() {
		c.http.sites = nil
	}
	for _, t := range slices.Backward(s.Spec.TaskTemplate.Networks) { // the first counts
		if id := c.networkID(t.Target); id != "" {
			c.aliases[serviceOnNetwork{s.ID, id}] = t.Aliases
		}
	}
}

// networkID returns the id of the network with an id or a name, "" if there is none.
func (c *compiler) networkID(ref string) string {
	if c.networks[ref] != nil {
		return ref
	}
	return c.named[ref]
}

// setLocal replaces the host's addresses and the local tasks, and compiles what depends on them and not on endpoints.
// It returns false if the node takes part in other networks now.
func (c *compiler) setLocal(addrs map[string][]netip.Addr, local []Local) bool {
	used := c.used
	c.in.Self.Addrs = addrs
	c.in.Local = slices.SortedFunc(slices.Values(local),
		func(a, b Local) int { return cmp.Compare(a.Task.ID, b.Task.ID) })
	c.findUsed()
	c.local = Output{Overlay: c.overlay(), Balancers: c.taskBalancers(), Firewalls: c.firewalls(),
		Relays: c.relays(), Direct: c.direct(), Blocked: c.blocked, Zone: zone.Model{Networks: c.bridgeNames()}}
	c.local.Displaced = append(c.addContainerPorts(&c.local.Firewalls[0]), c.unaddressed()...)
	c.local.TunneledVTEPs = c.tunneledVTEPs()
	c.addHostModeSNAT(&c.local.Firewalls[0])
	c.protectFloating(&c.local.Firewalls[0])
	c.addOutbound(&c.local)
	c.partnersChanged = true
	return slices.Equal(c.used, used)
}

// findUsed lists the cluster's networks that the node takes part in: those of local tasks, and always the ingress
// network, so that it is ready before the first port is published.
func (c *compiler) findUsed() {
	c.used, c.encrypted, c.blocked = nil, nil, map[string]string{}
	used := map[string]bool{}
	for _, l := range c.in.Local {
		for _, a := range l.Task.NetworksAttachments {
			used[a.Network.ID] = true
		}
	}
	if c.ingress != nil {
		used[c.ingress.ID] = true
	}
	for id := range used {
		if n := c.networks[id]; n != nil && (n.VNI != 0 || api.IsLAN(&n.Network)) && !c.block(n) {
			c.used = append(c.used, n)
		}
	}
	slices.SortFunc(c.encrypted, func(a, b *api.Network) int { return cmp.Compare(a.ID, b.ID) })
	slices.SortFunc(c.used, func(a, b *api.Network) int { return cmp.Compare(a.ID, b.ID) })
}

// output puts the parts together.
func (c *compiler) output() Output {
	if c.partnersChanged {
		c.local.Overlay.WireGuard, c.local.SendingEpoch = c.wireGuard()
		c.partnersChanged = false
	}
	out := c.local
	out.Overlay.Networks = slices.Clone(out.Overlay.Networks)
	for i, n := range out.Overlay.Networks {
		if l := c.lists[n.ID]; l != nil { // or else it is the probe network
			out.Overlay.Networks[i].Peers = l.peers
		}
	}
	out.Balancers, out.Zone.Networks = nil, append(slices.Clip(out.Zone.Networks), c.linkNames()...)
	for _, n := range c.used {
		l := c.lists[n.ID]
		if n == c.ingress {
			out.Balancers = append(out.Balancers, lb.Desired{Namespace: c.in.Self.NamespacePath(n.ID),
				MasqueradeFrom: c.masqueradeFrom(), Services: l.balanced})
			continue
		}
		out.Zone.Networks = append(out.Zone.Networks, zone.Network{ID: n.ID, Name: n.Spec.Name, Services: l.names})
	}
	for i, d := range c.local.Balancers {
		task := c.in.Local[i].Task
		d.Services = c.withOwnBackend(task, c.virtualIPsFor(task))
		out.Balancers = append(out.Balancers, d)
	}
	c.addProxy(&out)
	c.addPolicies(&out)
	out.Floating = c.in.Floating
	return out
}
