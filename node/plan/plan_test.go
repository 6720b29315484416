package plan

import (
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/alloc"
	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/dataplane/hostfirewall"
	"shoal/dataplane/lb"
	"shoal/dns/zone"
	"shoal/overlay/endpoint"
	"shoal/overlay/vxlan"
)

var me = Self{
	ID: "n1", Number: 1, VTEP: netip.MustParseAddr("192.0.2.1"), Ports: new(api.Cluster).Ports(), MTU: 1500,
	NamespaceDir: "/run/ns", GatewayMTU: 1500,
}

func aNetwork(id string, vni uint32, subnet string) *api.Network {
	n := &api.Network{VNI: vni}
	n.ID, n.Spec.Name = id, "name-of-"+id
	n.IPAMOptions = &swarm.IPAMOptions{Configs: []swarm.IPAMConfig{{Subnet: netip.MustParsePrefix(subnet)}}}
	return n
}

// ingressNetwork is the routing mesh's.
func ingressNetwork() *api.Network {
	n := aNetwork("ingress", 4096, "10.0.0.0/24")
	n.Spec.Ingress = true
	return n
}

func aService(id, vip string, networks ...string) *api.Service {
	s := &api.Service{}
	s.ID, s.Spec.Name = id, id
	for _, n := range networks {
		s.Spec.TaskTemplate.Networks = append(s.Spec.TaskTemplate.Networks, swarm.NetworkAttachmentConfig{Target: n})
		if vip != "" {
			s.Endpoint.VirtualIPs = append(s.Endpoint.VirtualIPs,
				swarm.EndpointVirtualIP{NetworkID: n, Addr: netip.MustParsePrefix(vip)})
		}
	}
	return s
}

func publish(s *api.Service, target, published uint32, mode swarm.PortConfigPublishMode) *api.Service {
	s.Endpoint.Ports = append(s.Endpoint.Ports, swarm.PortConfig{
		Protocol: network.TCP, TargetPort: target, PublishedPort: published, PublishMode: mode,
	})
	return s
}

// rec is a task's record; places are network=address pairs.
func rec(owner, key, service string, slot int, places ...string) endpoint.Record {
	r := endpoint.Record{Owner: owner, Key: key, Seq: 1, Epoch: 1, Value: endpoint.Value{
		ServiceID: service, ServiceName: service, TaskName: fmt.Sprintf("%s.%d", service, slot), Slot: slot,
		ContainerID: ("0123456789abcdef" + key), Hostname: "host-" +
			key, VTEP: netip.MustParseAddr("192.0.2." + owner[1:]),
	}}
	for i := 0; i < len(places); i += 2 {
		addr := netip.MustParseAddr(places[i+1])
		r.Value.Attachments = append(r.Value.Attachments,
			endpoint.Attachment{NetworkID: places[i], MAC: MAC(addr), Addrs: []netip.Addr{addr}})
	}
	return r
}

func draining(r endpoint.Record) endpoint.Record {
	r.Value.State = endpoint.Draining
	return r
}

func pointers(records ...endpoint.Record) (out []*endpoint.Record) {
	for _, r := range records {
		out = append(out, &r)
	}
	return out
}

// localTask is a task of this node with a namespace.
func localTask(id string, places ...string) Local {
	t := &api.Task{ServiceName: "cli"}
	t.ID, t.NodeID, t.Slot = id, "n1", 1
	for i := 0; i < len(places); i += 2 {
		a := swarm.NetworkAttachment{Addresses: []netip.Prefix{netip.MustParsePrefix(places[i+1])}}
		a.Network.ID = places[i]
		t.NetworksAttachments = append(t.NetworksAttachments, a)
	}
	return Local{Task: t, Namespace: "/run/ns/task-" + id, DNSPort: 4000, Live: true}
}

func nodeIn(id string, state swarm.NodeState) *api.Node {
	n := &api.Node{}
	n.ID, n.Status.State = id, state
	return n
}

// world is one network with one service on it and a local client.
func world(records ...endpoint.Record) Input {
	return Input{
		Self: me, Networks: []*api.Network{aNetwork("net", 4097, "10.0.1.0/24")},
		Services: []*api.Service{aService("web", "10.0.1.2/24", "net")},
		Local:    []Local{localTask("cli", "net", "10.0.1.99/24")},
		Records:  pointers(records...),
	}
}

func TestWhoGetsSomethingNew(t *testing.T) {
	one, two := rec("n1", "t1", "web", 1, "net", "10.0.1.3"), rec("n2", "t2", "web", 2, "net", "10.0.1.4")
	three := rec("n3", "t3", "web", 3, "net", "10.0.1.5")
	again := rec("n3", "t4", "web", 4, "net", "10.0.1.4")
	tests := []struct {
		name     string
		records  []endpoint.Record
		silent   string
		down     string
		balanced []string // with draining marked
		names    []string // backends of the service's name
		removed  string
	}{
		{"all are well", []endpoint.Record{one, two}, "", "", []string{"10.0.1.3", "10.0.1.4"},
			[]string{"10.0.1.3", "10.0.1.4"}, ""},
		{"one drains", []endpoint.Record{one, draining(two)}, "", "", []string{"10.0.1.3", "10.0.1.4 draining"},
			[]string{"10.0.1.3"}, ""},
		{"silence with others left", []endpoint.Record{two, three}, "n2", "", []string{"10.0.1.4 draining", "10.0.1.5"},
			[]string{"10.0.1.5"}, ""},
		{"silence takes no last one", []endpoint.Record{two}, "n2", "", []string{"10.0.1.4"}, []string{"10.0.1.4"}, ""},
		{"the rest drains", []endpoint.Record{two, draining(three)}, "n2", "",
			[]string{"10.0.1.4", "10.0.1.5 draining"}, []string{"10.0.1.4"}, ""},
		{"the managers gave it up", []endpoint.Record{two}, "n2", "n2", nil, nil, ""},
		{"down but heard", []endpoint.Record{two, three}, "", "n2", []string{"10.0.1.5"}, []string{"10.0.1.5"}, ""},
		{"the node hears itself", []endpoint.Record{one, two}, "n1", "", []string{"10.0.1.3", "10.0.1.4"},
			[]string{"10.0.1.3", "10.0.1.4"}, ""},
		{"the node knows that it lives", []endpoint.Record{one}, "", "n1", []string{"10.0.1.3"}, []string{"10.0.1.3"},
			""},
		{"nobody", nil, "", "", nil, nil, ""},
		{"a removed node goes on telling", []endpoint.Record{two, three}, "", "", []string{"10.0.1.5"},
			[]string{"10.0.1.5"},
			"n2"},
		{"the address of a removed node's task is given again", []endpoint.Record{two, again}, "", "",
			[]string{"10.0.1.4"},
			[]string{"10.0.1.4"}, "n2"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			in := world(tt.records...)
			in.FailedNodes = map[string]bool{tt.silent: true}
			for _, id := range []string{"n1", "n2", "n3"} {
				switch id {
				case tt.removed:
				case tt.down:
					in.Nodes = append(in.Nodes, nodeIn(id, swarm.NodeStateDown))
				default:
					in.Nodes = append(in.Nodes, nodeIn(id, swarm.NodeStateReady))
				}
			}
			out := Compile(in)
			var balanced []string
			for _, b := range out.Balancers[0].Services[0].Backends {
				balanced = append(balanced, b.String())
			}
			if !slices.Equal(balanced, tt.balanced) {
				t.Errorf("balanced over %q, want %q", balanced, tt.balanced)
			}
			addrs, known := zone.Build(out.Zone).Addrs([]string{"net"}, "tasks.web")
			if got := texts(addrs); !known || !slices.Equal(got, tt.names) {
				t.Errorf("named %q (known %v), want %q", got, known, tt.names)
			}
		})
	}
}

func texts(addrs []netip.Addr) (out []string) {
	for _, a := range addrs {
		out = append(out, a.String())
	}
	return out
}

func TestAddressThatChangedHands(t *testing.T) {
	before, after := rec("n2", "t1", "web", 1, "net", "10.0.1.3"), rec("n3", "t9", "web", 1, "net", "10.0.1.3")
	tests := []struct {
		name    string
		records []endpoint.Record
		silent  string
		vtep    string
	}{
		{"the old one drains", []endpoint.Record{draining(before), after}, "", "192.0.2.3"},
		{"the old one's node is silent", []endpoint.Record{before, after}, "n2", "192.0.2.3"},
		{"the new one's node is silent", []endpoint.Record{before, after}, "n3", "192.0.2.2"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			in := world(tt.records...)
			in.FailedNodes = map[string]bool{tt.silent: true}
			out := Compile(in)
			if peers := out.Overlay.Networks[0].Peers; len(peers) != 1 || peers[0].VTEP.String() != tt.vtep {
				t.Errorf("peers are %+v, want one at %s", peers, tt.vtep)
			}
			if _, err := out.Balancers[0].Normalize(); err != nil {
				t.Error(err)
			}
		})
	}
}

// TestStartingTask: a starting task gets answers from other tasks, is found by its own name, and is no backend of its
// service. The same holds for a state that only a later version defines.
func TestStartingTask(t *testing.T) {
	r, next := rec("n2", "t1", "web", 1, "net", "10.0.1.3"), rec("n2", "t0", "web", 2, "net", "10.0.1.5")
	r.Value.State, next.Value.State = endpoint.Starting, 7
	out := Compile(world(r, rec("n2", "t2", "web", 2, "net", "10.0.1.4"), next))
	if peers := out.Overlay.Networks[0].Peers; len(peers) != 3 {
		t.Errorf("peers are %+v, want all tasks", peers)
	}
	for _, b := range out.Balancers {
		for _, s := range b.Services {
			if len(s.Backends) != 1 || s.Backends[0].Task != "web.2" {
				t.Errorf("%s has %+v", s.Name, s.Backends)
			}
		}
	}
	names := zone.Build(out.Zone)
	for name, want := range map[string]string{"tasks.web": "[10.0.1.4]", "web.1": "[10.0.1.3]", "web.2": "[10.0.1.4]",
		"web.2.t0": "[10.0.1.5]", "host-t1": "[10.0.1.3]"} {
		if got, _ := names.Addrs([]string{"net"}, name); fmt.Sprint(got) != want {
			t.Errorf("%s is %v, want %s", name, got, want)
		}
	}
}

func TestMesh(t *testing.T) {
	at := []string{"ingress", "10.0.0.5", "net", "10.0.1.3"}
	in := world(rec("n2", "t1", "web", 1, at...))
	in.Local, in.Networks = nil, append(in.Networks, ingressNetwork())

	if out := Compile(in); len(out.Overlay.Networks) != 1 || len(out.Firewalls[0].PortMappings) != 0 {
		t.Fatalf("the mesh is not ready for the first port: %+v", out)
	}
	publish(in.Services[0], 80, 8080, swarm.PortConfigPublishModeHost)
	if out := Compile(in); len(out.Firewalls[0].PortMappings) != 0 {
		t.Fatalf("a mesh for a port of the host: %+v", out)
	}
	publish(in.Services[0], 80, 8000, swarm.PortConfigPublishModeIngress)
	out := Compile(in)
	want := []hostfirewall.PortMapping{
		{Protocol: lb.TCP, Port: 8000, To: netip.MustParseAddrPort("169.254.128.2:8000"), Name: "web"}}
	if got := out.Firewalls[0].PortMappings; !reflect.DeepEqual(got, want) {
		t.Errorf("the host forwards %+v, want %+v", got, want)
	}
	mesh := lb.Desired{
		Namespace:      "/run/ns/net-ingress",
		MasqueradeFrom: prefixes("10.0.0.0/24", "169.254.64.0/18", "169.254.128.0/30", "172.18.0.0/16"),
		Services: []*lb.Service{{
			Frontend: lb.Frontend{Addr: netip.MustParseAddr("169.254.128.2"), Port: 8000, Protocol: lb.TCP},
			Name:     "web", Algorithm: lb.RoundRobin,
			Backends: []lb.Backend{{Addr: netip.MustParseAddr("10.0.0.5"), Port: 80, Weight: 1, Task: "web.1"}},
		}},
	}
	if !reflect.DeepEqual(out.Balancers, []lb.Desired{mesh}) {
		t.Errorf("the mesh balances %+v, want %+v", out.Balancers, mesh)
	}
	n := out.Overlay.Networks[0]
	if n.Balancer == nil || n.Balancer.Addrs[0].String() != "169.254.64.1/18" || len(n.Peers) != 1 {
		t.Errorf("the ingress namespace is %+v", n)
	}
	if len(out.Zone.Networks) != 0 {
		t.Errorf("the mesh has names: %+v", out.Zone)
	}
}

func TestSandbox(t *testing.T) {
	in := world()
	in.Networks = append(in.Networks, ingressNetwork(), aNetwork("unready", 0, "10.0.7.0/24"))
	l := localTask("cli", "ingress", "10.0.0.9/24", "unready", "10.0.7.3/24", "net", "10.0.1.9/24")
	l.Gateway = netip.MustParsePrefix("172.18.0.5/16")
	in.Local = []Local{l}
	want := vxlan.Sandbox{ID: "cli", Namespace: l.Namespace,
		Interfaces: []vxlan.Interface{
			{Name: "eth0", NetworkID: "ingress", MAC: "02:42:0a:00:00:09", Addrs: prefixes("10.0.0.9/24"), MTU: 1450,
				Neighbors: []vxlan.Neighbor{{Addr: netip.MustParseAddr("169.254.64.0"), MAC: "02:42:a9:fe:40:00"}}},
			{Name: "eth1", NetworkID: "net", MAC: "02:42:0a:00:01:09", Addrs: prefixes("10.0.1.9/24"), MTU: 1450},
			{Name: "eth2", MAC: "02:42:ac:12:00:05", Addrs: prefixes("172.18.0.5/16", "fd53:686f:616c:1::ac12:5/64"),
				MTU: 1500, Neighbors: []vxlan.Neighbor{{Addr: GatewayPrefix.Addr(), MAC: "02:42:ac:12:00:01"},
					{Addr: gatewayPrefix6.Addr(), MAC: "02:42:ac:12:00:01"}}},
		},
		Routes: []vxlan.SandboxRoute{
			{Dst: netip.MustParsePrefix("169.254.64.0/18"), Interface: "eth0"},
			{Dst: netip.MustParsePrefix("0.0.0.0/0"), Via: netip.MustParseAddr("169.254.64.0"), Interface: "eth0",
				Table: 8300},
			{Dst: netip.MustParsePrefix("0.0.0.0/0"), Via: netip.MustParseAddr("172.18.0.1"), Interface: "eth2"},
			{Dst: netip.MustParsePrefix("::/0"), Via: netip.MustParseAddr("fd53:686f:616c:1::1"), Interface: "eth2"},
		},
		Rules: []vxlan.Rule{{Mark: 0x50ea0000, Mask: 0xffff0000, Table: 8300}}}
	want.Interfaces[0].Sysctls = map[string]string{"net.ipv6.conf.eth0.disable_ipv6": "1"}
	want.Interfaces[1].Sysctls = map[string]string{"net.ipv6.conf.eth1.disable_ipv6": "1"}
	out := Compile(in)
	want.Interfaces[0].Sysctls["net.ipv4.conf.eth0.accept_local"] = "1"
	if !reflect.DeepEqual(out.Overlay.Sandboxes, []vxlan.Sandbox{want}) {
		t.Errorf("got  %+v\nwant %+v", out.Overlay.Sandboxes, want)
	}
	if g := out.Overlay.Gateway; g == nil || !slices.Equal(g.Addrs, []netip.Prefix{GatewayPrefix, gatewayPrefix6}) ||
		g.MTU != 1500 {
		t.Errorf("gateway is %+v", g)
	}
	if m := out.Firewalls[0].Masquerade; len(m) != 2 || m[0].Bridge != GatewayBridge {
		t.Errorf("egress is %+v", m)
	}
}

// TestInterfaceNames: a task's interfaces have the names that its networks choose, and the others count past these.
// What an earlier version accepted and no interface can have is as if it were not there.
func TestInterfaceNames(t *testing.T) {
	for _, row := range []struct{ net, other, want string }{
		{"", "", "eth0 eth1 eth2"},
		{"overlay0", "", "overlay0 eth0 eth1"},
		{"eth1", "", "eth1 eth0 eth2"},
		{"eth1", "eth0", "eth1 eth0 eth2"},
		{"eth0", "eth0", "eth0 eth1 eth2"},
		{"lo", "lan0", "eth0 eth1 eth2"},
	} {
		in := world()
		in.Networks = append(in.Networks, aNetwork("other", 4099, "10.0.7.0/24"))
		l := localTask("cli", "net", "10.0.1.9/24", "other", "10.0.7.3/24")
		l.Gateway = netip.MustParsePrefix("172.18.0.5/16")
		for target, name := range map[string]string{"net": row.net, "other": row.other} {
			l.Task.Spec.Networks = append(l.Task.Spec.Networks, swarm.NetworkAttachmentConfig{Target: target,
				DriverOpts: map[string]string{api.InterfaceNameOption: name}})
		}
		in.Local = []Local{l}
		sandbox := Compile(in).Overlay.Sandboxes[0]
		var got []string
		for _, iface := range sandbox.Interfaces {
			got = append(got, iface.Name)
		}
		if strings.Join(got, " ") != row.want || sandbox.Routes[0].Interface != got[2] {
			t.Errorf("%q and %q: %q, want %s; the way out is %s", row.net, row.other, got, row.want,
				sandbox.Routes[0].Interface)
		}
	}
}

func prefixes(texts ...string) (out []netip.Prefix) {
	for _, p := range texts {
		out = append(out, netip.MustParsePrefix(p))
	}
	return out
}

func TestPortsOfTheHost(t *testing.T) {
	in := world()
	l := localTask("cli", "net", "10.0.1.9/24")
	l.Gateway = netip.MustParsePrefix("172.18.0.5/16")
	l.Task.Ports = []swarm.PortConfig{
		{Protocol: network.UDP, TargetPort: 53, PublishedPort: 5353, PublishMode: swarm.PortConfigPublishModeHost},
		{Protocol: network.TCP, TargetPort: 80, PublishedPort: 8080, PublishMode: swarm.PortConfigPublishModeIngress},
	}
	for i, p := range api.ReservedPorts(in.Self.Ports, in.Nodes) {
		l.Task.Ports = append(
			l.Task.Ports,
			swarm.PortConfig{
				Protocol:      p.Protocol,
				TargetPort:    80,
				PublishedPort: p.Port,
				PublishMode:   swarm.PortConfigPublishModeHost,
			},
		)
		publish(in.Services[0], 80, p.Port, swarm.PortConfigPublishModeIngress).Endpoint.Ports[i].Protocol = p.Protocol
	}
	for _, live := range []bool{false, true} {
		l.Live = live
		in.Local = []Local{l}
		var want []hostfirewall.PortMapping
		if live {
			want = []hostfirewall.PortMapping{
				{Protocol: lb.UDP, Port: 5353, To: netip.MustParseAddrPort("172.18.0.5:53"), Name: "cli.1"},
				{Protocol: lb.UDP, Port: 5353, To: netip.MustParseAddrPort("[fd53:686f:616c:1::ac12:5]:53"),
					Name: "cli.1"}}
		}
		if got := Compile(in).Firewalls[0].PortMappings; !reflect.DeepEqual(got, want) {
			t.Errorf("live %v: forwards %+v, want %+v", live, got, want)
		}
	}
}

func TestNameServerOfATask(t *testing.T) {
	in := world()
	out := Compile(in).Firewalls[1]
	if len(out.Redirects) != 2 || out.Redirects[0].To.Port() != 4000 ||
		out.Redirects[0].From.String() != "127.0.0.11:53" {
		t.Errorf("redirects are %+v", out.Redirects)
	}
	in.Local[0].DNSPort = 0
	if out := Compile(in).Firewalls[1]; len(out.Redirects) != 0 {
		t.Errorf("a task without a name server is redirected: %+v", out)
	}
}

func TestNamesOfAService(t *testing.T) {
	in := world(rec("n2", "t2", "web", 2, "net", "10.0.1.4"))
	in.Services[0].Spec.TaskTemplate.Networks[0] = swarm.NetworkAttachmentConfig{
		Target:  "name-of-net",
		Aliases: []string{"www"},
	}
	publish(in.Services[0], 80, 0, swarm.PortConfigPublishModeIngress)
	z := zone.Build(Compile(in).Zone)
	for name, want := range map[string]string{
		"web": "10.0.1.2", "www": "10.0.1.2", "tasks.web": "10.0.1.4", "web.2": "10.0.1.4", "web.2.t2": "10.0.1.4",
	} {
		if got, _ := z.Addrs([]string{"net"}, name); len(got) != 1 || got[0].String() != want {
			t.Errorf("%s is %v, want %s", name, got, want)
		}
	}
	if targets, known := z.Targets([]string{"net"}, "_80._tcp.web"); !known || len(targets) != 1 ||
		targets[0].Port != 80 {
		t.Errorf("the port's name gives %+v", targets)
	}
	if len(in.Services[0].Endpoint.VirtualIPs) != 1 {
		t.Error("the input was changed")
	}
}

func TestAlgorithmOfAService(t *testing.T) {
	in := world()
	for label, want := range map[string]lb.Algorithm{"": lb.RoundRobin, "nonsense": lb.RoundRobin, "mh": lb.Maglev} {
		in.Services[0].Spec.Labels = map[string]string{labels.Algorithm: label}
		if got := Compile(in).Balancers[0].Services[0].Algorithm; got != want {
			t.Errorf("label %q gives %q, want %q", label, got, want)
		}
	}
}

func TestBalancerAddr(t *testing.T) {
	for number, want := range map[uint32]string{
		1: "169.254.64.1/18", 256: "169.254.65.0/18", 16382: "169.254.127.254/18"} {
		if got := balancerAddr(number).String(); got != want {
			t.Errorf("node %d is at %s, want %s", number, got, want)
		}
	}
}

// TestClientsOfTheMesh: which clients are masqueraded, and how a task replies to the others.
func TestClientsOfTheMesh(t *testing.T) {
	inside := prefixes("10.0.0.0/24", "169.254.64.0/18")
	hidden := prefixes("10.0.0.0/24", "169.254.64.0/18", "169.254.128.0/30", "172.18.0.0/16")
	everyone := prefixes("0.0.0.0/0", "::/0")
	gateway := netip.MustParsePrefix("172.18.0.5/16")
	node := func(hides bool) endpoint.Record {
		r := rec("n2", endpoint.NodeKey, "", 0, "ingress", "169.254.64.2")
		r.Value.RequiresSNAT = hides
		return r
	}
	path := func(gateway netip.Prefix) *hostfirewall.ReturnPath {
		var datagrams []netip.Addr
		if gateway.IsValid() {
			datagrams = []netip.Addr{gateway.Addr(), gateway6(gateway).Addr()}
		}
		return &hostfirewall.ReturnPath{
			Interface:      "eth1",
			NeighborPrefix: [4]byte{0x02, 0x42, 0xa9, 0xfe},
			DirectSources:  inside,
			UDPSources:     datagrams,
		}
	}
	tests := []struct {
		name     string
		change   func(*Input)
		from     []netip.Prefix
		service  bool
		answers  *hostfirewall.ReturnPath
		defaults int // default routes of the main table
	}{
		{"plain", func(*Input) {}, hidden, false, path(gateway), 1},
		{"the service asks for it",
			func(in *Input) { in.Services[0].Spec.Labels = map[string]string{labels.Source: "nat"} }, hidden, true,
			path(gateway), 1},
		{"a task without a way out", func(in *Input) { in.Local[0].Gateway = netip.Prefix{} }, hidden, false,
			path(netip.Prefix{}), 1},
		{"this kernel cannot", func(in *Input) { in.Self.RequiresSNAT = true }, everyone, false, nil, 1},
		{"another's kernel cannot",
			func(in *Input) { in.Records = append(in.Records, pointers(node(true))...) }, everyone, false,
			path(gateway), 1},
		{"another's can", func(in *Input) { in.Records = append(in.Records, pointers(node(false))...) }, hidden, false,
			path(gateway), 1},
		{"another's cannot, but it is down", func(in *Input) {
			in.Records = append(in.Records, pointers(node(true))...)
			in.Nodes = []*api.Node{nodeIn("n2", swarm.NodeStateDown)}
		}, hidden, false, path(gateway), 1},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			in := world(rec("n1", "cli", "web", 1, "ingress", "10.0.0.9", "net", "10.0.1.9"))
			in.Networks = append(in.Networks, ingressNetwork())
			l := localTask("cli", "net", "10.0.1.9/24", "ingress", "10.0.0.9/24")
			l.Gateway = gateway
			in.Local = []Local{l}
			publish(in.Services[0], 80, 8000, swarm.PortConfigPublishModeIngress)
			tt.change(&in)
			out := Compile(in)
			at := slices.IndexFunc(out.Balancers,
				func(d lb.Desired) bool { return d.Namespace == "/run/ns/net-ingress" })
			if mesh := out.Balancers[at]; !slices.Equal(mesh.MasqueradeFrom, tt.from) ||
				mesh.Services[0].Masquerade != tt.service {
				t.Errorf("hidden: %v, the service %v", mesh.MasqueradeFrom, mesh.Services[0].Masquerade)
			}
			if got := out.Firewalls[1].ReturnPath; !reflect.DeepEqual(got, tt.answers) {
				t.Errorf("answers by %+v, want %+v", got, tt.answers)
			}
			s, main := out.Overlay.Sandboxes[0], 0
			for _, r := range s.Routes {
				if r.Dst == defaultRoute4 && r.Table == 0 {
					main++
				}
			}
			if main != tt.defaults || len(s.Rules) > 0 != (tt.answers != nil) ||
				len(s.Interfaces[1].Neighbors) != len(s.Rules) {
				t.Errorf("sandbox %+v", s)
			}
		})
	}
}

// TestOwnPrefixes: no network of the cluster can have a subnet that nodes use themselves.
func TestOwnPrefixes(t *testing.T) {
	for _, own := range []netip.Prefix{
		GatewayPrefix, gatewayPrefix6, balancerPrefix, balancerPrefix6, probePrefix, meshHost, meshHost6} {
		if alloc.CheckPool(own.Masked()) == nil {
			t.Errorf("subnets of networks may be cut from %s", own)
		}
	}
}
