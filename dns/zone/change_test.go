package zone

import (
	"fmt"
	"maps"
	"net/netip"
	"reflect"
	"runtime"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

// drawModel makes networks with services that share names, aliases and hosts.
func drawModel(t *rapid.T, label string) Model {
	var m Model
	ids := rapid.SliceOfDistinct(rapid.SampledFrom([]string{"n1", "n2", "n3"}), rapid.ID).Draw(t, label)
	for _, id := range ids {
		n := Network{ID: id, Name: rapid.SampledFrom([]string{"app", "back"}).Draw(t, "name")}
		for _, name := range slices.Sorted(
			slices.Values(rapid.SliceOfDistinct(
				rapid.SampledFrom([]string{"web", "db", "tasks.web", "x"}), rapid.ID).Draw(t, "services"))) {
			s := &Service{
				Name: name,
				Aliases: rapid.SliceOfN(rapid.SampledFrom([]string{"web", "front", "tasks.db"}), 0, 2).Draw(
					t, "aliases"),
			}
			if rapid.Bool().Draw(t, "vip") {
				s.VirtualIPs = drawAddrs(t)
			}
			for slot := range rapid.IntRange(0, 2).Draw(t, "tasks") {
				s.Tasks = append(s.Tasks, Task{
					Name: fmt.Sprint(name, ".", slot), FullName: fmt.Sprint(name, ".", slot, ".id"),
					Addrs:    drawAddrs(t),
					Hostname: rapid.SampledFrom([]string{"", "web", "host"}).Draw(t, "host"),
					Draining: rapid.Bool().Draw(t, "drains"), Starting: rapid.Bool().Draw(t, "starts"),
				})
			}
			n.Services = append(n.Services, s)
		}
		m.Networks = append(m.Networks, n)
	}
	return m
}

func drawAddrs(t *rapid.T) []netip.Addr {
	return rapid.SliceOfN(rapid.Map(rapid.IntRange(1, 4), func(i int) netip.Addr {
		if i%2 == 0 {
			return netip.AddrFrom16([16]byte{0xfd, 15: byte(i)})
		}
		return netip.AddrFrom4([4]byte{10, 0, 0, byte(i)})
	}), 0, 3).Draw(t, "addrs")
}

// everything returns all answers of a zone as text.
func everything(z *Zone) map[string]string {
	out := map[string]string{"size": fmt.Sprint(z.Size())}
	for id, x := range z.networks {
		x.names.all(func(name string, a Answer) { out[id+" "+name] = fmt.Sprint(a.V4(), a.V6()) })
		x.reverse.all(func(addr netip.Addr, name string) { out[id+" "+addr.String()] = name })
		x.srv.all(func(name string, t []Target) { out[id+" "+name] = fmt.Sprint(t) })
		for service, g := range x.groups {
			for _, name := range g.names {
				a, _ := x.find(service, []byte(name))
				out[id+" "+service+" asks for "+name] = fmt.Sprint(a.V4(), a.V6())
			}
		}
		out[id] = x.name
	}
	return out
}

func TestChangesMakeTheSameZone(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		old, now := drawModel(t, "old"), drawModel(t, "new")
		before := Build(old)
		was := everything(before)
		after := before.With(Diff(old, now))
		if got, want := everything(after), everything(Build(now)); !maps.Equal(got, want) {
			t.Fatalf("got %v\nwant %v", got, want)
		}
		if !maps.Equal(was, everything(before)) {
			t.Fatal("the old zone changed")
		}
		if rest := Diff(after.Model(), now); len(rest) != 0 {
			t.Fatalf("%+v is left to change", rest)
		}
		if again := everything(Build(Model{}).With(Diff(Model{}, before.Model()))); !maps.Equal(again, was) {
			t.Fatalf("from nothing %v\nwant %v", again, was)
		}
	})
}

func TestDiffTellsWhatChanged(t *testing.T) {
	old, now := example(), example()
	now.Networks[0].Services = slices.Clone(now.Networks[0].Services)
	now.Networks[0].Services[0].VirtualIPs = addrs("10.0.1.99")
	now.Networks[0].Services = now.Networks[0].Services[:2]
	now.Networks[1].ID = "n9"
	want := []Change{
		{ID: "n1", Name: "App", Set: []*Service{now.Networks[0].Services[0]}, Remove: []string{"empty"}},
		{ID: "n9", Name: "back", ReplaceAll: true, Set: now.Networks[1].Services},
		{ID: "n2", NetworkRemoved: true},
	}
	if got := Diff(old, now); !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v\nwant %+v", got, want)
	}
	if got := Diff(old, old); got != nil {
		t.Errorf("from itself: %+v", got)
	}
}

func TestDiffIgnoresAChangeOfAHiddenDuplicate(t *testing.T) {
	last := &Service{Name: "web", VirtualIPs: addrs("10.0.1.2")}
	model := func(hiddenIP string) Model {
		hidden := &Service{Name: "web", VirtualIPs: addrs(hiddenIP)}
		return Model{Networks: []Network{{ID: "n", Services: []*Service{hidden, last}}}}
	}
	if got := Diff(model("10.0.1.3"), model("10.0.1.4")); got != nil {
		t.Errorf("got %+v, want no change", got)
	}
}

// manyServices returns a network whose services have five tasks each. pattern formats a service's number as its name.
func manyServices(services int, pattern string) Network {
	n := Network{ID: "n", Name: "app"}
	for i := range services {
		s := &Service{Name: fmt.Sprintf(pattern, i),
			VirtualIPs: []netip.Addr{netip.AddrFrom4([4]byte{10, 1, byte(i >> 8), byte(i)})}}
		for slot := range 5 {
			name := fmt.Sprint(s.Name, ".", slot)
			s.Tasks = append(s.Tasks, Task{Name: name, FullName: name + ".id", Hostname: name,
				Addrs: []netip.Addr{netip.AddrFrom4([4]byte{10, byte(2 + slot), byte(i >> 8), byte(i)})}})
		}
		n.Services = append(n.Services, s)
	}
	return n
}

// drainOne returns the models before and after one task of the network starts to drain.
func drainOne(n Network) (old, now Model) {
	old = Model{Networks: []Network{n}}
	changed := *n.Services[len(n.Services)/2]
	changed.Tasks = slices.Clone(changed.Tasks)
	changed.Tasks[0].Draining = true
	n.Services = slices.Clone(n.Services)
	n.Services[len(n.Services)/2] = &changed
	return old, Model{Networks: []Network{n}}
}

// The names have the same suffix, as they do when one stack file is deployed many times.
func TestChangeDoesNotCopyTheZone(t *testing.T) {
	allocated := func(services int) uint64 {
		old, now := drainOne(manyServices(services, "s%05d_database"))
		z := Build(old)
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		next := z.With(Diff(old, now))
		runtime.ReadMemStats(&after)
		name := fmt.Appendf(nil, "tasks.s%05d_database", services/2)
		for zone, want := range map[*Zone]int{z: 5, next: 4} {
			if a, _ := zone.Find(Client{Networks: []string{"n"}}, name); len(a.All()) != want {
				t.Errorf("%s has the addresses %v, want %d", name, a.All(), want)
			}
		}
		return after.TotalAlloc - before.TotalAlloc
	}
	if few, many := allocated(100), allocated(10_000); many > 2*few {
		t.Errorf("a change allocates %d bytes among 100 services, and %d bytes among 10,000", few, many)
	}
}

// BenchmarkWith changes one task of one service among many, as the tasks' name server learns it.
func BenchmarkWith(b *testing.B) {
	for _, pattern := range []string{"s%05d", "s%05d_database"} {
		for _, services := range []int{10, 10000} {
			b.Run(fmt.Sprintf(pattern, services), func(b *testing.B) {
				old, now := drainOne(manyServices(services, pattern))
				z := Build(old)
				for b.Loop() {
					z = z.With(Diff(old, now))
					old, now = now, old
				}
			})
		}
	}
}
