package plan

import (
	"fmt"
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"testing"

	"github.com/moby/moby/api/types/swarm"
	"pgregory.net/rapid"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/overlay/endpoint"
)

// Records, services and failed nodes change in any order. After each change, Update must return the same output as
// Compile, and earlier outputs must be unmodified.
func TestUpdateMatchesCompile(t *testing.T) {
	updates := 0
	rapid.Check(t, func(t *rapid.T) {
		in := drawn(t)
		if rapid.Bool().Draw(t, "encrypted") {
			in.Networks[1] = sealedNetwork("net0", 4097, "10.0.1.0/24")
			in.Encryption = Encryption{Keys: []KeyPair{ownKey(7)}}
			for i, n := range in.Nodes {
				state := n.Status.State
				in.Nodes[i] = sealedNode(byte(i+1), 7)
				in.Nodes[i].Status.State = state
			}
		}
		if rapid.Bool().Draw(t, "no IPv6") {
			in.Self.NoIPv6 = "it is off"
		}
		var p Planner
		out, first := p.Compile(in), in.Services
		for range rapid.IntRange(1, 8).Draw(t, "steps") {
			before, copied := out, Compile(in)
			changes := changeRecords(t, &in)
			if rapid.Bool().Draw(t, "other local tasks") {
				changeLocal(t, &in)
			}
			for range rapid.IntRange(0, 2).Draw(t, "changes of services") {
				changeService(t, &in, first)
			}
			changeProxySettings(t, &in)
			next, ok := p.Update(in, changes)
			if ok {
				updates++
			} else {
				next = p.Compile(in)
			}
			if want := Compile(in); !reflect.DeepEqual(next, want) {
				t.Fatalf("after %d changes:\n%+v\nwant\n%+v", len(changes), next, want)
			}
			if !reflect.DeepEqual(before, copied) {
				t.Fatal("the state before the change is another one now")
			}
			out = next
		}
	})
	if updates == 0 {
		t.Error("every change was left to Compile")
	}
}

// changeService removes one of the first services, or puts it there in another form.
func changeService(t *rapid.T, in *Input, first []*api.Service) {
	if len(first) == 0 {
		return
	}
	s := rapid.SampledFrom(first).Draw(t, "service").Copy()
	in.Services = slices.DeleteFunc(slices.Clone(in.Services),
		func(o *api.Service) bool { return o.Spec.Name == s.Spec.Name })
	switch rapid.IntRange(0, 10).Draw(t, "how") {
	case 0:
		return
	case 1:
		s.Endpoint.VirtualIPs = nil
	case 2:
		s.Endpoint.Ports = nil
	case 3:
		s.Spec.TaskTemplate.Networks = nil
	case 4:
		s.Spec.Labels = map[string]string{labels.Algorithm: "mh"}
	case 5:
		s.ID += "-again"
	case 6:
		s.Spec.Labels = drawnHTTPLabels(t, s.ID)
	case 7:
		s.Spec.Labels = withDrawnPolicy(t, nil)
	case 8:
		s.Spec.Labels = map[string]string{labels.Outbound: rapid.SampledFrom([]string{"n1", "n2"}).Draw(t, "gateway")}
	case 9: // an address that the drawn records can have
		s.Spec.Labels = map[string]string{labels.Address: "10.0.1." + fmt.Sprint(2+s.Spec.Name[1]-'0')}
		s.Endpoint.VirtualIPs = []swarm.EndpointVirtualIP{
			{NetworkID: "net0", Addr: netip.MustParsePrefix(s.Spec.Labels[labels.Address] + "/24")}}
	}
	in.Services = append(in.Services, s)
}

// changeProxySettings sometimes changes the cluster's proxy settings, or this node's label.
func changeProxySettings(t *rapid.T, in *Input) {
	switch rapid.IntRange(0, 9).Draw(t, "proxy settings") {
	case 8:
		in.HTTP.AccessLog = !in.HTTP.AccessLog
	case 9:
		in.Nodes = slices.Clone(in.Nodes)
		in.Nodes[0] = in.Nodes[0].Copy()
		in.Nodes[0].Spec.Labels = map[string]string{
			labels.HTTPNode: rapid.SampledFrom([]string{"off", "on"}).Draw(t, "node label")}
	}
}

// changeLocal changes the tasks of this node.
func changeLocal(t *rapid.T, in *Input) {
	in.Local = slices.Clone(in.Local)
	l := localTask(fmt.Sprint("l", rapid.IntRange(0, 3).Draw(t, "task")), "net0",
		fmt.Sprintf("10.0.1.%d/24", rapid.IntRange(100, 105).Draw(t, "its address")))
	drawOwner(t, l.Task)
	l.DNSPort = uint16(rapid.IntRange(0, 2).Draw(t, "name server"))
	if rapid.Bool().Draw(t, "gateway") {
		l.Gateway = netip.MustParsePrefix("172.18.0.9/16")
	}
	at := slices.IndexFunc(in.Local, func(o Local) bool { return o.Task.ID == l.Task.ID })
	switch {
	case at < 0:
		in.Local = append(in.Local, l)
	case rapid.Bool().Draw(t, "ends"):
		in.Local = slices.Delete(in.Local, at, at+1)
	default:
		in.Local[at] = l
	}
}

// changeRecords changes some records, and which nodes are silent.
func changeRecords(t *rapid.T, in *Input) (changes []endpoint.Change) {
	in.Records, in.FailedNodes = slices.Clone(in.Records), maps.Clone(in.FailedNodes)
	silent := fmt.Sprintf("n%d", rapid.IntRange(1, 8).Draw(t, "turns silent or not")) // those above 4 do not exist
	in.FailedNodes[silent] = !in.FailedNodes[silent]
	for _, r := range in.Records {
		if r.Owner == silent {
			changes = append(changes, endpoint.Change{Before: r, After: r})
		}
	}
	for range rapid.IntRange(0, 3).Draw(t, "changes") {
		r := drawnChange(t)
		at := slices.IndexFunc(in.Records, func(o *endpoint.Record) bool {
			return o.Owner == r.Owner && o.Key == r.Key
		})
		var before *endpoint.Record
		if at >= 0 {
			before = in.Records[at]
			in.Records = slices.Delete(in.Records, at, at+1)
		}
		after := r
		if rapid.IntRange(0, 3).Draw(t, "removed") == 0 {
			after = nil
		} else {
			in.Records = append(in.Records, after)
		}
		changes = mergeChange(changes, endpoint.Change{Before: before, After: after})
	}
	return changes
}

// mergeChange adds a change to a list that has one of each record at most.
func mergeChange(list []endpoint.Change, c endpoint.Change) []endpoint.Change {
	i := slices.IndexFunc(list, func(o endpoint.Change) bool { return o.After == c.Before })
	if c.Before != nil && i >= 0 {
		list[i].After = c.After
		return list
	}
	return append(list, c)
}

func drawnChange(t *rapid.T) *endpoint.Record {
	r := drawnRecord(t, rapid.IntRange(0, 15).Draw(t, "which"))
	if rapid.Bool().Draw(t, "dual stack") {
		addIPv6(t, &r.Value.Attachments[0])
	}
	switch rapid.IntRange(0, 5).Draw(t, "kind") {
	case 0:
		r.Value.State = endpoint.Starting
		r.Value.Hostname = r.Value.ServiceName
	case 1: // a standalone container
		r.Value.ServiceID, r.Value.ServiceName = "", ""
	case 2:
		r.Key, r.Value = endpoint.NodeKey, endpoint.Value{VTEP: r.Value.VTEP, Attachments: r.Value.Attachments[2:],
			RequiresSNAT: rapid.Bool().Draw(t, "requires SNAT")}
	}
	return &r
}

// addIPv6 gives an endpoint an IPv6 address, which others may claim too. If it is the first address, the MAC address is
// derived from it, and can change while the IPv4 address stays.
func addIPv6(t *rapid.T, a *endpoint.Attachment) {
	addr := netip.MustParseAddr(fmt.Sprintf("fd01::%d", rapid.IntRange(2, 5).Draw(t, "IPv6 address")))
	a.Addrs = append(a.Addrs, addr)
	if rapid.Bool().Draw(t, "IPv6 first") {
		slices.Reverse(a.Addrs)
		a.MAC = MAC(addr)
	}
}

// A change of one task must cost the same with few and with many services. The other services must keep their pointers.
func TestUpdateCompilesOneService(t *testing.T) {
	for _, services := range []int{10, 500} {
		in := many(services, 5, 3)
		in.Records = append(in.Records, pointers(rec("n2", "container", "", 0, "net", "10.0.0.9"))...)
		var p Planner
		before := p.Compile(in)
		r := *in.Records[7]
		r.Value.State = endpoint.Draining
		after, ok := p.Update(in, []endpoint.Change{{Before: in.Records[7], After: &r}})
		if !ok || p.Compiled != 1 {
			t.Fatalf("%d services: %d were compiled, %v", services, p.Compiled, ok)
		}
		others := 0
		for i, s := range after.Balancers[0].Services {
			if s == before.Balancers[0].Services[i] {
				others++
			}
		}
		if others != services-1 || &after.Balancers[0].Services[0] != &after.Balancers[2].Services[0] {
			t.Errorf("%d of %d services are the same, and tasks on one network have different lists", others, services)
		}
		if after.Zone.Networks[0].Services[services] != before.Zone.Networks[0].Services[services] {
			t.Error("the names of a container outside services were compiled again")
		}
		if &after.Overlay.Networks[0].Peers[0] != &before.Overlay.Networks[0].Peers[0] {
			t.Error("a task that drains changes the way to it")
		}
	}
}

func TestUpdateAllocationsDoNotGrowWithServices(t *testing.T) {
	allocations := func(services int) float64 {
		in := many(services, 5, 3)
		var p Planner
		p.Compile(in)
		drained := *in.Records[7]
		drained.Value.State = endpoint.Draining
		return testing.AllocsPerRun(10, func() {
			p.Update(in, []endpoint.Change{{Before: in.Records[7], After: &drained}})
			p.Update(in, []endpoint.Change{{Before: &drained, After: in.Records[7]}})
		})
	}
	if few, more := allocations(10), allocations(1000); more > few+2 {
		t.Errorf("%v allocations among 10 services, but %v among 1,000", few, more)
	}
}

// Adding, modifying or removing a service must cost the same with few and with many services.
func TestChangedServiceIsCompiledAlone(t *testing.T) {
	in := many(500, 5, 2)
	var p Planner
	p.Compile(in)
	all := in.Services
	for _, in.Services = range [][]*api.Service{all[1:], all, append(slices.Clone(all[1:]), all[0].Copy())} {
		if _, ok := p.Update(in, nil); !ok || p.Compiled > 2*len(in.Networks) { // itself, and containers
			t.Errorf("%d services were compiled, %v", p.Compiled, ok)
		}
	}
}

func TestCompileReusesUnchangedServices(t *testing.T) {
	in := many(20, 5, 2)
	var p Planner
	before := p.Compile(in)
	changed := *in.Services[7]
	changed.Spec.Labels = map[string]string{labels.Algorithm: "mh"}
	in.Services = slices.Clone(in.Services)
	in.Services[7] = &changed
	after := p.Compile(in)
	others := 0
	for i, s := range after.Balancers[0].Services {
		if s == before.Balancers[0].Services[i] {
			others++
		}
	}
	if others != 19 || &after.Overlay.Networks[0].Peers[0] != &before.Overlay.Networks[0].Peers[0] {
		t.Errorf("%d of 20 services are the same, and the peers are in another list", others)
	}
}

func TestMergeSortedOnlySearchesTheLongerList(t *testing.T) {
	long, short := make([]int, 10_000), []int{-1, 4, 5, 9_999, 30_000}
	for i := range long {
		long[i] = 2 * i
	}
	want := slices.Sorted(slices.Values(slices.Concat(long, short)))
	for _, lists := range [][2][]int{{long, short}, {short, long}} {
		comparisons := 0
		got := mergeSorted(lists[0], lists[1], func(a, b int) int {
			comparisons++
			return a - b
		})
		if !slices.Equal(got, want) || comparisons > 20*len(short) {
			t.Errorf("sorted = %t after %d comparisons", slices.Equal(got, want), comparisons)
		}
	}
}

// BenchmarkUpdate drains one task among many, and takes it back.
func BenchmarkUpdate(b *testing.B) {
	for _, size := range []struct{ services, networks int }{{10, 1}, {1000, 1}, {10000, 1}, {10000, 2}} {
		b.Run(fmt.Sprintf("services=%d,networks=%d", size.services, size.networks), func(b *testing.B) {
			in := many(size.services, 5, 10)
			if size.networks == 2 {
				in.Networks = append(in.Networks, aNetwork("own", 4098, "10.200.0.0/24"))
				for i := range 10 {
					vip := fmt.Sprintf("10.200.0.%d/24", i+2)
					in.Services = append(in.Services, aService(fmt.Sprint("own", i), vip, "own"))
				}
				in.Local = append(in.Local, localTask("both", "own", "10.200.0.99/24", "net", "10.15.0.1/12"))
			}
			var p Planner
			p.Compile(in)
			now := in.Records[7]
			for i := 0; b.Loop(); i++ {
				next := *now
				next.Value.State = []endpoint.State{endpoint.Draining, endpoint.Ready}[i%2]
				if _, ok := p.Update(in, []endpoint.Change{{Before: now, After: &next}}); !ok {
					b.Fatal("left to Compile")
				}
				now = &next
			}
		})
	}
}

// BenchmarkServiceChange changes one service among many.
func BenchmarkServiceChange(b *testing.B) {
	in := many(10_000, 5, 10)
	lists := [][]*api.Service{in.Services, slices.Clone(in.Services)}
	lists[1][7] = lists[1][7].Copy()
	lists[1][7].Spec.Labels = map[string]string{labels.Algorithm: "mh"}
	for name, compile := range map[string]func(*Planner){
		"alone": func(p *Planner) { p.Update(in, nil) }, "all": func(p *Planner) { p.Compile(in) },
	} {
		b.Run(name, func(b *testing.B) {
			var p Planner
			p.Compile(in)
			for i := 1; b.Loop(); i++ {
				in.Services = lists[i%2]
				compile(&p)
			}
		})
	}
}
