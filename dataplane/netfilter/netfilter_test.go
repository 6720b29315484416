package netfilter

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/google/nftables/userdata"
	"github.com/mdlayher/netlink"
)

func TestWithinMasksWholeAndBrokenBytes(t *testing.T) {
	for _, row := range []struct {
		prefix, mask string
	}{{"10.0.0.0/8", "255.0.0.0"}, {"172.16.0.0/12", "255.240.0.0"}, {"10.1.2.3/32", "255.255.255.255"},
		{"0.0.0.0/0", "0.0.0.0"}} {
		exprs := IPv4.Within(IPv4.LoadDest(Reg1), netip.MustParsePrefix(row.prefix))
		got, _ := netip.AddrFromSlice(exprs[1].(*expr.Bitwise).Mask)
		if got.String() != row.mask {
			t.Errorf("%s is masked by %s, want %s", row.prefix, got, row.mask)
		}
	}
}

func TestParseAddrPort(t *testing.T) {
	for _, f := range []struct {
		family Family
		addr   string
	}{{IPv4, "10.0.0.2"}, {IPv6, "fd00::2"}} {
		a := netip.MustParseAddr(f.addr)
		if got, port, ok := f.family.ParseAddrPort(append(a.AsSlice(), PortKey(8080)...)); !ok || got != a ||
			port != 8080 {
			t.Errorf("%s:8080 reads back as %s %d %t", a, got, port, ok)
		}
		if got, port, ok := f.family.ParseAddrPort(a.AsSlice()); !ok || got != a || port != 0 {
			t.Errorf("%s reads back as %s %d %t", a, got, port, ok)
		}
		if _, _, ok := f.family.ParseAddrPort(append(a.AsSlice(), 1)); ok {
			t.Error("a wrong length is taken")
		}
	}
}

// FuzzComment checks that no user data of a rule makes the parser panic.
func FuzzComment(f *testing.F) {
	f.Add(userdata.AppendString(nil, userdata.TypeComment, "rr web"))
	f.Add([]byte{0, 200, 1})
	f.Add([]byte{1, 0, 0, 9})
	f.Fuzz(func(t *testing.T, data []byte) {
		if s := Comment(&nftables.Rule{UserData: data}); len(s) > len(data) {
			t.Errorf("%d bytes hold a comment of %d", len(data), len(s))
		}
	})
}

// TestZoneOfAnotherVersion checks that the rule which the library cannot read is recognised by its fingerprint, too.
func TestZoneOfAnotherVersion(t *testing.T) {
	want := ZoneChain(Rule{Comment: "eth0", Exprs: IPv4.Is()})
	attributes, err := zoneRule("table", want.Name, want.Rules[0])
	if err != nil {
		t.Fatal(err)
	}
	msg, err := netlink.MarshalAttributes(attributes)
	if err != nil {
		t.Fatal(err)
	}
	rule, err := parseZone(append(make([]byte, 4), msg...))
	have := Chain{Name: want.Name, SetsZone: true, Rules: []Rule{rule}}
	if changes := (Layout{}).compareRules(want, have); err != nil || len(changes) > 0 {
		t.Errorf("the rule is not known again: %v, %v", changes, err)
	}
	other := ZoneChain(Rule{Comment: "eth0", Exprs: IPv6.Is()})
	foreign := Chain{Rules: []Rule{{stored: userdata.AppendString(nil, userdata.TypeComment, "eth0")}}}
	if len((Layout{}).compareRules(other, have)) == 0 || len((Layout{}).compareRules(want, foreign)) == 0 {
		t.Error("another version's rule passes for this one's")
	}
}

func TestClip(t *testing.T) {
	if got := ClipComment(strings.Repeat("x", 300)); len(got) != CommentMax || ClipComment("web") != "web" {
		t.Errorf("clipped to %d", len(got))
	}
}

// TestCompareElements checks that Compare returns only the elements that differ, also where Write replaces their set.
// The firewall cuts the flows to ports that these elements translated.
func TestCompareElements(t *testing.T) {
	table := func(chain Chain, keys string) Table {
		out := Table{Layout: Layout{Sets: []nftables.Set{{Name: "ports", KeyType: nftables.TypeInetProto}},
			Chains: []Chain{chain}}, Elements: map[string][]nftables.SetElement{}}
		for _, key := range []byte(keys) {
			out.Elements["ports"] = append(out.Elements["ports"], nftables.SetElement{Key: []byte{key}})
		}
		return out
	}
	hooked := NATChain("in", nftables.ChainHookInput, nftables.ChainPriorityNATDest)
	for _, chain := range []Chain{hooked, {Name: "in"}} {
		d := Compare(table(hooked, "ab"), table(chain, "bc"))
		add, remove := d.Add["ports"], d.Remove["ports"]
		if len(add) != 1 || string(add[0].Key) != "c" || len(remove) != 1 || string(remove[0].Key) != "a" {
			t.Errorf("add %v, remove %v", add, remove)
		}
	}
}

func TestWriteRejectsChecksumFlagsWithoutType(t *testing.T) {
	rule := Rule{Comment: "rewrite", Exprs: []expr.Any{&expr.Payload{OperationType: expr.PayloadWrite, CsumFlags: 1}}}
	table := Table{Layout: Layout{Table: "shoal_test", Chains: []Chain{{Name: "in", Rules: []Rule{rule}}}}}
	err := new(Conn).Write(table, Compare(Table{}, table)) // without a socket, because nothing may be sent
	if err == nil || !strings.Contains(err.Error(), `"rewrite" has checksum flags`) {
		t.Errorf("Write returned %v", err)
	}
}
