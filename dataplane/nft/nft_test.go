package nft

import (
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/nftables"
	"pgregory.net/rapid"

	"shoal/dataplane/lb"
	"shoal/dataplane/netfilter"
)

func TestSupports(t *testing.T) {
	d := New()
	for a, want := range map[lb.Algorithm]string{
		"": "", lb.RoundRobin: "", lb.WeightedRoundRobin: "", lb.SourceHash: "",
		lb.LeastConn: "does not count", lb.WeightedLeastConn: "does not count", lb.Maglev: "",
		"x": "unknown algorithm"} {
		err := d.Supports(a)
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %q", a, err, want)
		}
	}
}

// TestNames checks that names are readable, distinct and short enough for the kernel.
func TestNames(t *testing.T) {
	seen := map[string]lb.Frontend{}
	for _, a := range []string{"10.0.0.2", "fd00::2", "fd00:1111:2222:3333:4444:5555:6666:7777"} {
		for _, f := range []lb.Frontend{
			{Addr: netip.MustParseAddr(a)}, {Addr: netip.MustParseAddr(a), Port: 80, Protocol: lb.TCP},
			{Addr: netip.MustParseAddr(a), Port: 80, Protocol: lb.UDP},
			{Addr: netip.MustParseAddr(a), Port: 65535, Protocol: lb.SCTP}} {
			name := objectName(f)
			if other, ok := seen[name]; ok || len(name) > 127 || strings.ContainsAny(name, ": /") {
				t.Errorf("%s is named %q (also %v)", f, name, other)
			}
			seen[name] = f
			e := frontendElement(f)
			if got, ok := parseFrontend(netfilter.FamilyOf(f.Addr), e.Key); !ok || got != f {
				t.Errorf("%s reads back as %s, %t", f, got, ok)
			}
		}
	}
}

// TestAssemble checks that what is written for a service is read back as that service.
func TestAssemble(t *testing.T) {
	for i, algorithm := range []lb.Algorithm{lb.RoundRobin, lb.WeightedRoundRobin, lb.SourceHash, lb.Maglev} {
		d, err := lb.Desired{
			Services: []*lb.Service{
				{Frontend: lb.Frontend{Addr: netip.MustParseAddr("fd00::2"), Port: 80, Protocol: lb.TCP},
					Name: "web", Algorithm: algorithm, Sticky: time.Duration(i) * time.Minute, Backends: []lb.Backend{
						{Addr: netip.MustParseAddr("fd00::3"), Port: 8080, Weight: 3, Task: "web.1.abc"},
						{Addr: netip.MustParseAddr("fd00::4"), Port: 8080, Draining: true, Task: "web.2.def"},
						{Addr: netip.MustParseAddr("fd00::5"), Port: 8081}}}},
		}.Normalize()
		if err != nil {
			t.Fatal(err)
		}
		if got := services(wholeTable(d)); !reflect.DeepEqual(got, d.Services) {
			t.Errorf("%s: %+v, want %+v", algorithm, got, d.Services[0])
		}
	}
}

// TestWeightsNeedNoComments checks that weights are read back as they were, whatever has become of the comments, which
// are only for people.
func TestWeightsNeedNoComments(t *testing.T) {
	s := lb.Service{Frontend: lb.Frontend{Addr: netip.MustParseAddr("10.0.0.2")}, Algorithm: lb.WeightedRoundRobin}
	want := []uint32{1, 2, 200, 200, lb.WeightMax}
	for i, weight := range want {
		s.Backends = append(s.Backends, lb.Backend{Addr: netip.AddrFrom4([4]byte{10, 0, 1, byte(i)}), Weight: weight,
			Task: strings.Repeat("long-", 60)})
	}
	table := wholeTable(lb.Desired{Services: []*lb.Service{&s}})
	for _, elements := range table.Elements {
		for i := range elements {
			elements[i].Comment = elements[i].Comment[:min(i%9, len(elements[i].Comment))]
		}
	}
	var got []uint32
	for _, read := range services(table) {
		for _, b := range read.Backends {
			got = append(got, b.Weight)
		}
	}
	if !slices.Equal(got, want) {
		t.Errorf("the weights are %v, want %v", got, want)
	}
}

// TestSharedSlotMaps checks that all ports together need few maps, and that each port reads back with its own backends.
func TestSharedSlotMaps(t *testing.T) {
	const ports = 1000
	var d lb.Desired
	for i := range uint16(ports) {
		d.Services = append(d.Services, &lb.Service{Algorithm: lb.RoundRobin,
			Frontend: lb.Frontend{Addr: netip.MustParseAddr("10.0.0.2"), Protocol: lb.TCP, Port: 1 + i},
			Backends: []lb.Backend{{Addr: netip.MustParseAddr("10.0.0.3"), Port: 1 + i, Weight: 1}}})
	}
	table := wholeTable(d)
	if got, limit := len(table.Sets)-len(layout(false, nil).Sets), ports/groupSize+1; got > limit {
		t.Errorf("%d ports use %d maps, want at most %d", ports, got, limit)
	}
	if !reflect.DeepEqual(services(table), d.Services) {
		t.Error("the ports read back differently")
	}
}

// TestChangedTables checks that comparing only the changed services gives the same changes as comparing whole tables.
func TestChangedTables(t *testing.T) {
	state := func(t *rapid.T) lb.Desired {
		var d lb.Desired
		for _, last := range []byte{1, 2, groupSize - 1, groupSize, groupSize + 1, 255} {
			backends := rapid.IntRange(-2, 2).Draw(t, "backends")
			if backends < 0 {
				continue
			}
			s := &lb.Service{Frontend: lb.Frontend{Addr: netip.AddrFrom4([4]byte{10, 0, 0, last})},
				Algorithm: lb.RoundRobin}
			for i := range byte(backends) {
				s.Backends = append(s.Backends, lb.Backend{Addr: netip.AddrFrom4([4]byte{10, 1, last, i}), Weight: 1})
			}
			d.Services = append(d.Services, s)
		}
		return d
	}
	rapid.Check(t, func(t *rapid.T) {
		last, desired := state(t), state(t)
		c, err := lb.Compare(last, desired)
		if err != nil {
			t.Fatal(err)
		}
		got := netfilter.Compare(changedTables(last, desired, c))
		want := netfilter.Compare(wholeTable(last), wholeTable(desired))
		if !slices.Equal(got.Fixed, want.Fixed) || got.Len() != want.Len() {
			t.Errorf("%d changes %q, want %d changes %q", got.Len(), got.Fixed, want.Len(), want.Fixed)
		}
	})
}

// TestTurn checks that namespaces do not all begin with the same server, and that hashing is the same everywhere.
func TestTurn(t *testing.T) {
	s := lb.Service{Frontend: lb.Frontend{Addr: netip.MustParseAddr("10.0.0.2")}, Algorithm: lb.RoundRobin}
	first := map[int]bool{}
	for i := range 64 {
		first[firstSlot(fmt.Sprintf("ns%d", i), s, 4)] = true
	}
	if len(first) != 4 {
		t.Errorf("64 namespaces begin at %v of 4", first)
	}
	for _, a := range []lb.Algorithm{lb.SourceHash, lb.Maglev} {
		if s.Algorithm = a; firstSlot("a", s, 4) != 0 || firstSlot("b", s, 4) != 0 {
			t.Errorf("%s depends on the namespace", a)
		}
	}
}

// FuzzElements checks that no content of the kernel's maps makes the parser panic, and that accepted content can be
// written again.
func FuzzElements(f *testing.F) {
	f.Add([]byte{10, 0, 0, 2}, []byte{10, 0, 0, 3, 0, 80, 0, 0}, "weight=1 web.1", "rr web")
	f.Fuzz(func(_ *testing.T, key, val []byte, comment, rule string) {
		for _, family := range []netfilter.Family{netfilter.IPv4, netfilter.IPv6} {
			front, ok := parseFrontend(family, key)
			if !ok {
				continue
			}
			elements := []nftables.SetElement{{Key: key, Val: val, Comment: comment},
				{Key: slices.Concat(key, val), Val: []byte{0, 2}}}
			if s, ok := assemble(front, rule, elements[:1], weightsByFrontend(family, elements)[front]); ok {
				wholeTable(lb.Desired{Services: []*lb.Service{&s}})
			}
		}
	})
}

// TestServerMarks checks that every server of a service has its own mark, that the mark has the bits of the service's
// flows, and that it does not depend on the other servers.
func TestServerMarks(t *testing.T) {
	s := lb.Service{Frontend: lb.Frontend{Addr: netip.MustParseAddr("10.0.0.2")}, Masquerade: true}
	for i := range 500 {
		s.Backends = append(s.Backends,
			lb.Backend{Addr: netip.AddrFrom4([4]byte{10, 0, byte(i >> 8), byte(i)}), Weight: 1})
	}
	all, seen := serverMarks(s), map[uint32]bool{}
	for _, m := range all {
		if seen[m] || m&^netfilter.MarkServerMask != netfilter.MarkBalancedNFT|netfilter.MarkMasquerade {
			t.Errorf("mark %#x", m)
		}
		seen[m] = true
	}
	s.Backends = s.Backends[250:]
	for value, m := range serverMarks(s) {
		if all[value] != m {
			t.Errorf("the mark of %v changed from %#x to %#x", []byte(value), all[value], m)
		}
	}
}
