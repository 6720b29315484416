package plan

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"reflect"
	"slices"
	"testing"

	"github.com/moby/moby/api/types/swarm"
	"pgregory.net/rapid"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/dns/zone"
	"shoal/overlay/endpoint"
	"shoal/overlay/vxlan"
)

// drawn is a random cluster of a few nodes, networks and services. Two records may claim the same address, as happens
// for a moment in real clusters.
func drawn(t *rapid.T) Input {
	in := Input{Self: me, Networks: []*api.Network{ingressNetwork()}, FailedNodes: map[string]bool{}}
	for i := range 2 {
		in.Networks = append(in.Networks,
			aNetwork(fmt.Sprintf("net%d", i), uint32(4097+i), fmt.Sprintf("10.0.%d.0/24", i+1)))
	}
	for i := 1; i <= 4; i++ {
		id := fmt.Sprintf("n%d", i)
		in.FailedNodes[id] = rapid.Bool().Draw(t, "silent")
		state := rapid.SampledFrom([]swarm.NodeState{swarm.NodeStateReady, swarm.NodeStateDown}).Draw(t, "node")
		in.Nodes = append(in.Nodes, nodeIn(id, state))
	}
	for i := range rapid.IntRange(0, 4).Draw(t, "services") {
		s := aService(fmt.Sprintf("s%d", i), "", "net0", "net1")
		if rapid.Bool().Draw(t, "vip") {
			for n := range 2 {
				s.Endpoint.VirtualIPs = append(s.Endpoint.VirtualIPs, swarm.EndpointVirtualIP{
					NetworkID: fmt.Sprintf("net%d", n),
					Addr:      netip.MustParsePrefix(fmt.Sprintf("10.0.%d.%d/24", n+1, 200+i)),
				})
			}
		}
		if rapid.Bool().Draw(t, "published") {
			publish(s, 80, uint32(8000+i), swarm.PortConfigPublishModeIngress)
		}
		if rapid.Bool().Draw(t, "host name") {
			s.Spec.Labels = drawnHTTPLabels(t, s.ID)
		}
		s.Spec.Labels = withDrawnPolicy(t, s.Spec.Labels)
		in.Services = append(in.Services, s)
	}
	for i := range rapid.IntRange(0, 12).Draw(t, "records") {
		in.Records = append(in.Records, pointers(drawnRecord(t, i))...)
	}
	for i := range rapid.IntRange(0, 2).Draw(t, "locals") {
		l := localTask(fmt.Sprintf("l%d", i), "net0", fmt.Sprintf("10.0.1.%d/24", 100+i), "net1",
			fmt.Sprintf("10.0.2.%d/24", 100+i))
		drawOwner(t, l.Task)
		in.Local = append(in.Local, l)
	}
	in.Networks[2].Spec.Labels = withDrawnPolicy(t, nil)
	return in
}

// withDrawnPolicy returns a copy of the labels, to which it may add a network policy and a stack.
func withDrawnPolicy(t *rapid.T, set map[string]string) map[string]string {
	out := map[string]string{}
	maps.Copy(out, set)
	maps.Copy(out, rapid.SampledFrom([]map[string]string{
		nil,
		{labels.AllowFrom: "s0, s1:80, containers"},
		{labels.AllowFrom: "stack, 203.0.113.0/24", api.LabelStack: "shop"},
		{labels.AllowFrom: "shop/*", labels.AllowTo: "example.com:443"},
		{labels.AllowMode: labels.ModeWatch, api.LabelStack: "shop"},
	}).Draw(t, "policy"))
	return out
}

// drawOwner assigns a task to a service that may not exist. The task has the labels of an earlier version.
func drawOwner(t *rapid.T, task *api.Task) {
	task.ServiceID = rapid.SampledFrom([]string{"", "s0", "s1"}).Draw(t, "owner")
	task.ServiceLabels = withDrawnPolicy(t, nil)
}

// drawnHTTPLabels gives a service its own host name, or its own path of a shared name.
func drawnHTTPLabels(t *rapid.T, id string) map[string]string {
	return rapid.SampledFrom([]map[string]string{
		{labels.HTTPHost: id + ".test"},
		{labels.HTTPHost: "shared.test/" + id, labels.Prefer: "local"},
		{labels.HTTPHost: id + ".test", labels.HTTPHost + ".3000": id + ".test/api", labels.HTTPProtocol: "h2c"},
	}).Draw(t, "HTTP labels")
}

func drawnRecord(t *rapid.T, i int) endpoint.Record {
	last := rapid.IntRange(2, 9).Draw(t, "address")
	r := rec(fmt.Sprintf("n%d", rapid.IntRange(1, 4).Draw(t, "owner")), fmt.Sprintf("t%d", i),
		fmt.Sprintf("s%d", rapid.IntRange(0, 3).Draw(t, "service")), i, "net0", fmt.Sprintf("10.0.1.%d", last), "net1",
		fmt.Sprintf("10.0.2.%d", last), "ingress", fmt.Sprintf("10.0.0.%d", last))
	if rapid.Bool().Draw(t, "draining") {
		r = draining(r)
	}
	return r
}

func shuffled[T any](r *rand.Rand, in []T) []T {
	out := slices.Clone(in)
	r.Shuffle(len(out), func(i, j int) { out[i], out[j] = out[j], out[i] })
	return out
}

func TestOrderOfInputDoesNotMatter(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		in := drawn(t)
		r := rand.New(rand.NewPCG(rapid.Uint64().Draw(t, "seed"), 0))
		other := in
		other.Networks, other.Services, other.Nodes = shuffled(r, in.Networks), shuffled(r,
			in.Services), shuffled(r, in.Nodes)
		other.Records, other.Local = shuffled(r, in.Records), shuffled(r, in.Local)
		if one, two := Compile(in), Compile(other); !reflect.DeepEqual(one, two) {
			t.Fatalf("two orders, two plans:\n%+v\n%+v", one, two)
		}
	})
}

func TestEveryAnswerComesFromARecord(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		in := drawn(t)
		out := Compile(in)
		down := map[string]bool{}
		for _, n := range in.Nodes {
			down[n.ID] = n.Status.State == swarm.NodeStateDown && n.ID != me.ID
		}
		known := func(addr netip.Addr, fits func(endpoint.Record) bool) bool {
			return slices.ContainsFunc(in.Records, func(r *endpoint.Record) bool {
				return fits(*r) && slices.ContainsFunc(r.Value.Attachments, func(a endpoint.Attachment) bool {
					return slices.Contains(a.Addrs, addr)
				})
			})
		}
		for _, d := range out.Balancers {
			if _, err := d.Normalize(); err != nil {
				t.Fatal(err)
			}
			for _, s := range d.Services {
				for _, b := range s.Backends {
					if !known(b.Addr, func(r endpoint.Record) bool {
						return r.Value.ServiceID == s.Name && !down[r.Owner]
					}) {
						t.Fatalf("%s is balanced to %s, which is no live record of it", s.Name, b.Addr)
					}
				}
			}
		}
		for _, n := range out.Overlay.Networks {
			for _, p := range n.Peers {
				if !known(p.Addrs[0], func(r endpoint.Record) bool {
					return r.Owner != me.ID && r.Value.VTEP == p.VTEP
				}) {
					t.Fatalf("peer %+v is no remote record", p)
				}
			}
		}
		for _, n := range out.Zone.Networks {
			for _, s := range n.Services {
				for _, task := range s.Tasks {
					if !known(task.Addrs[0], func(r endpoint.Record) bool {
						return r.Value.TaskName == task.Name && !down[r.Owner]
					}) {
						t.Fatalf("name %s is no live record", task.Name)
					}
				}
			}
		}
	})
}

func TestNamesAndBalancersAgree(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		in := drawn(t)
		out := Compile(in)
		if len(in.Local) == 0 {
			return
		}
		z := zone.Build(out.Zone)
		for _, d := range out.Balancers {
			if len(d.MasqueradeFrom) > 0 { // the mesh has no names
				continue
			}
			for _, s := range d.Services {
				network := map[byte]string{1: "net0", 2: "net1"}[s.Addr.As4()[2]]
				var fresh []netip.Addr
				for _, b := range s.Backends {
					if !b.Draining {
						fresh = append(fresh, b.Addr)
					}
				}
				named, _ := z.Addrs([]string{network}, "tasks."+s.Name)
				prefersLocal := slices.ContainsFunc(in.Services, func(o *api.Service) bool {
					return o.Spec.Name == s.Name && o.Spec.Labels[labels.Prefer] != ""
				})
				if prefersLocal && len(fresh) > 0 { // DNS also lists the tasks of other nodes
					named = slices.DeleteFunc(slices.Clone(named),
						func(a netip.Addr) bool { return !slices.Contains(fresh, a) })
				}
				if !slices.Equal(named, fresh) {
					t.Fatalf("%s on %s: named %v, balanced %v", s.Name, network, named, fresh)
				}
			}
		}
	})
}

// many returns a cluster with the given number of services, of tasks of each, and of clients on this node.
func many(services, tasks, locals int) Input {
	in := Input{Self: me, Networks: []*api.Network{aNetwork("net", 4097, "10.0.0.0/12")}}
	address := netip.MustParseAddr("10.0.1.1")
	next := func() string { address = address.Next(); return address.String() }
	for i := range services {
		id := fmt.Sprintf("s%d", i)
		in.Services = append(in.Services, aService(id, next()+"/12", "net"))
		for slot := range tasks {
			in.Records = append(in.Records,
				pointers(rec(
					fmt.Sprintf("n%d", 2+(i+slot)%100), fmt.Sprintf("t%d-%d", i, slot), id, slot, "net", next()))...)
		}
	}
	for i := range locals {
		in.Local = append(in.Local, localTask(fmt.Sprintf("l%d", i), "net", next()+"/12"))
	}
	return in
}

// BenchmarkCompile compiles the desired state for a node of a large cluster with twenty local tasks.
func BenchmarkCompile(b *testing.B) {
	for _, size := range []struct{ services, tasks int }{{100, 5}, {1000, 5}, {1, 5000}} {
		in := many(size.services, size.tasks, 20)
		in.Records = shuffled(rand.New(rand.NewPCG(1, 0)), in.Records) // nodes report them in any order
		b.Run(fmt.Sprintf("services=%d,tasks=%d", size.services, size.tasks), func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				Compile(in)
			}
		})
	}
}

// TestGatewayMACIsStable checks that no bridge with an IP address leaves its MAC address to the kernel, which would
// change it with the bridge's ports, and that tasks have a permanent entry for each gateway.
func TestGatewayMACIsStable(t *testing.T) {
	in := world()
	in.Local = []Local{localTask("l1", "net", "10.0.1.100/24")}
	in.Local[0].Gateway = netip.MustParsePrefix("172.18.0.5/16")
	overlay := Compile(in).Overlay
	for _, bridge := range append(overlay.Bridges, *overlay.Gateway) {
		if bridge.MAC == "" {
			t.Errorf("bridge %s has no fixed MAC address", bridge.Name)
		}
	}
	sandbox := overlay.Sandboxes[0]
	iface := sandbox.Interfaces[len(sandbox.Interfaces)-1]
	for _, gateway := range overlay.Gateway.Addrs {
		if !slices.Contains(iface.Neighbors, vxlan.Neighbor{Addr: gateway.Addr(), MAC: overlay.Gateway.MAC}) {
			t.Errorf("the task has no permanent entry for %s: %v", gateway.Addr(), iface.Neighbors)
		}
	}
}
