package vxlan_test

import (
	"context"
	"fmt"
	"io/fs"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"shoal/overlay/vxlan"
	"shoal/overlay/vxlan/vxlantest"
)

func text(ops []vxlan.Op) string {
	var b strings.Builder
	for _, op := range ops {
		fmt.Fprintln(&b, op)
	}
	return b.String()
}

func peerMAC(n int) string { return fmt.Sprintf("02:42:00:00:00:%02x", n) }

// drawDesired generates the desired state of a small node. VNIs and tasks move between networks, and the Balancer
// appears and disappears.
func drawDesired(t *rapid.T) vxlan.Desired {
	var d vxlan.Desired
	if rapid.Bool().Draw(t, "gateway") {
		addr := rapid.SampledFrom([]string{"172.18.0.1/16", "172.18.0.2/16", "172.19.0.1/16"}).Draw(t, "gateway addr")
		d.Gateway = &vxlan.Gateway{Name: "shoal_gw", Addrs: prefixes(addr), MTU: mtu(t)}
	}
	vnis := rapid.Permutation([]uint32{4096, 4097, 4098}).Draw(t, "vnis")
	count := rapid.IntRange(0, 3).Draw(t, "networks")
	for i := range count {
		d.Networks = append(d.Networks, drawNetwork(t, i, vnis[i]))
	}
	if slices.ContainsFunc(d.Networks, func(n vxlan.Network) bool { return n.Underlay != "" }) {
		d.WireGuard = drawWireGuard(t)
	}
	if count > 0 && rapid.Bool().Draw(t, "balancer") {
		d.Networks[0].Balancer = &vxlan.Balancer{
			Addrs: drawAddrs(t, "balancer", "169.254.64.%d/18"), MAC: peerMAC(rapid.IntRange(1, 3).Draw(t, "mac")),
			HostAddrs: prefixes("169.254.128.1/30", "fd99::1/126"),
			PeerAddrs: prefixes("169.254.128.2/30", "fd99::2/126"),
		}
	}
	for i := range rapid.IntRange(0, 3).Draw(t, "sandboxes") {
		d.Sandboxes = append(d.Sandboxes, drawSandbox(t, i))
	}
	return d
}

func mtu(t *rapid.T) int { return rapid.SampledFrom([]int{1400, 1450}).Draw(t, "mtu") }

func drawAddrs(t *rapid.T, label, format string) (out []netip.Prefix) {
	for _, n := range rapid.SliceOfNDistinct(rapid.IntRange(1, 4), 1, 3, rapid.ID).Draw(t, label) {
		out = append(out, netip.MustParsePrefix(fmt.Sprintf(format, n)))
	}
	return out
}

func drawNetwork(t *rapid.T, i int, vni uint32) vxlan.Network {
	n := vxlan.Network{
		ID: fmt.Sprint("n", i), Namespace: fmt.Sprint("/ns/net-", i), VNI: vni,
		Underlay: rapid.SampledFrom([]string{"", "", wireGuardPath}).Draw(t, "underlay"),
		Local:    netip.MustParseAddr("10.77.0.1"), Port: rapid.SampledFrom([]uint16{4789, 4790}).Draw(t, "port"),
		MTU: mtu(t), Subnets: []netip.Prefix{netip.MustParsePrefix(fmt.Sprintf("10.0.%d.0/24", i))},
		SoftwareChecksums: rapid.Bool().Draw(t, "software checksums"),
		FastPath:          rapid.Bool().Draw(t, "shortcut"),
	}
	if rapid.Bool().Draw(t, "endpoint itself") {
		n.MAC, n.Addrs = peerMAC(20+i), drawAddrs(t, "own addrs", fmt.Sprintf("10.0.%d", i)+".%d/24")
	}
	for range rapid.IntRange(0, 5).Draw(t, "peers") {
		host := rapid.IntRange(1, 3).Draw(t, "peer's host")
		number := rapid.IntRange(1, 6).Draw(t, "peer")
		n.Peers = append(n.Peers, &vxlan.Peer{
			Addrs: []netip.Addr{netip.AddrFrom4([4]byte{10, 0, byte(i), byte(number)})},
			MAC: strings.ToUpper(
				peerMAC(rapid.IntRange(1, 6).Draw(t, "peer's mac"))),
			VTEP: netip.AddrFrom4([4]byte{10, 77, 0, byte(host)}),
		})
	}
	return n
}

func drawSandbox(t *rapid.T, i int) vxlan.Sandbox {
	s := vxlan.Sandbox{ID: fmt.Sprint("t", i), Namespace: fmt.Sprint("/ns/task-", i)}
	for nic := range rapid.IntRange(0, 3).Draw(t, "interfaces") {
		s.Interfaces = append(s.Interfaces, vxlan.Interface{
			Name: fmt.Sprint("eth", nic), MTU: mtu(t), MAC: peerMAC(10 + nic),
			NetworkID: rapid.SampledFrom([]string{"", "n0", "n1", "n2"}).Draw(t, "network"),
			Addrs:     drawAddrs(t, "addrs", fmt.Sprintf("10.%d.%d", 8+nic, i)+".%d/24"),
		})
		if rapid.Bool().Draw(t, "return path") && len(s.Rules) == 0 {
			s.Interfaces[nic].Neighbors = []vxlan.Neighbor{
				{Addr: returnVia, MAC: strings.ToUpper(peerMAC(rapid.IntRange(1, 2).Draw(t, "gateway's mac")))}}
			s.Rules = []vxlan.Rule{
				{
					Mark:  0x50ea0000,
					Mask:  0xffff0000,
					Table: rapid.SampledFrom([]uint32{8300, 8301}).Draw(t, "table"),
					Six:   rapid.Bool().Draw(t, "six"),
				},
			}
			s.Routes = append(
				s.Routes,
				vxlan.SandboxRoute{Dst: netip.MustParsePrefix("169.254.64.0/18"), Interface: fmt.Sprint("eth", nic)},
				vxlan.SandboxRoute{
					Dst: netip.MustParsePrefix(
						"0.0.0.0/0"), Via: returnVia, Interface: fmt.Sprint("eth", nic), Table: s.Rules[0].Table},
			)
		}
		if rapid.Bool().Draw(t, "default route") && !slices.ContainsFunc(s.Routes, isDefault) {
			s.Routes = append(s.Routes, vxlan.SandboxRoute{
				Dst: netip.MustParsePrefix(
					"0.0.0.0/0"), Via: netip.AddrFrom4([4]byte{10, byte(8 + nic), byte(i), 254}),
				Interface: fmt.Sprint("eth", nic),
			})
		}
	}
	return s
}

// returnVia is a gateway outside the subnets of all links' addresses.
var returnVia = netip.MustParseAddr("169.254.64.0")

func isDefault(r vxlan.SandboxRoute) bool { return r.Dst.Bits() == 0 && r.Table == 0 }

// trample changes the kernel like a person would. It ignores errors.
func trample(t *rapid.T, k *vxlantest.Kernel) {
	for range rapid.IntRange(0, 6).Draw(t, "tramplings") {
		if spaces := k.Namespaces(); len(spaces) > 0 && rapid.IntRange(0, 5).Draw(t, "vanish") == 0 {
			k.Vanish(rapid.SampledFrom(spaces).Draw(t, "namespace"))
			continue
		}
		links := k.Links()
		if len(links) == 0 {
			return
		}
		ns, name, _ := strings.Cut(rapid.SampledFrom(links).Draw(t, "link"), " ")
		addr := netip.MustParsePrefix(
			rapid.SampledFrom([]string{"10.8.0.1/24", "10.8.0.9/24", "172.18.0.9/16", "1.2.3.4/8"}).Draw(t, "addr"))
		peer := netip.AddrFrom4([4]byte{10, 0, 0, byte(rapid.IntRange(1, 9).Draw(t, "neighbour"))})
		mac := peerMAC(rapid.IntRange(1, 9).Draw(t, "mac"))
		tunnelNS := ns // a vxlan link created inside a task's namespace has its socket there too
		if strings.Contains(ns, "task") {
			tunnelNS = ""
		}
		in := func(name string) vxlan.LinkID { return vxlan.LinkID{Namespace: ns, Name: name} }
		at, task := in(name), vxlan.LinkID{Namespace: "/ns/task-0"}
		to := vxlan.Route{Dst: netip.MustParsePrefix("0.0.0.0/0")}
		op := rapid.SampledFrom([]vxlan.Op{
			vxlan.DelLink{LinkID: at},
			vxlan.AddBridge{LinkID: in("stray")},
			vxlan.AddBridge{LinkID: in("vx4096")},
			vxlan.AddVeth{LinkID: in("sv0123456789ab"), Peer: vxlan.LinkID{Namespace: "/ns/task-0", Name: "eth0"}},
			vxlan.AddVXLAN{
				LinkID: vxlan.LinkID{Namespace: tunnelNS, Name: "vx4098"}, Tunnel: vxlan.Tunnel{VNI: 4098, Port: 4789}},
			vxlan.SetLink{LinkID: at, MTU: 1300},
			vxlan.SetLink{LinkID: at, MAC: "02:00:00:00:99:99"},
			vxlan.SetLink{LinkID: at, Master: "stray"},
			vxlan.SetPort{LinkID: at},
			vxlan.Set{LinkID: at, Entry: vxlan.Address{Prefix: addr}},
			vxlan.Del{LinkID: at, Entry: vxlan.Address{Prefix: addr}},
			vxlan.Set{LinkID: at, Entry: to},
			vxlan.Del{LinkID: at, Entry: to},
			vxlan.Set{LinkID: at, Entry: vxlan.FDBEntry{MAC: mac, VTEP: peer}},
			vxlan.Set{LinkID: at, Entry: vxlan.BridgeFDB(mac)},
			vxlan.Del{LinkID: at, Entry: vxlan.BridgeFDB(mac)},
			vxlan.Set{LinkID: at, Entry: vxlan.Neighbor{Addr: peer, MAC: mac}},
			vxlan.SetSysctl{Namespace: ns, Key: "net.ipv4.ip_forward", Value: "0"},
			vxlan.Set{LinkID: at, Entry: vxlan.Neighbor{Addr: returnVia, MAC: mac}},
			vxlan.Del{LinkID: task, Entry: vxlan.Rule{Mark: 0x50ea0000, Mask: 0xffff0000, Table: 8300}},
			vxlan.Set{LinkID: task, Entry: vxlan.Rule{Mark: 1, Mask: 1, Table: 8302}},
		}).Draw(t, "op")
		_ = k.Apply(context.Background(), []vxlan.Op{op})
	}
}

// settle plans and applies once. The next plan must be empty.
func settle(t *rapid.T, k *vxlantest.Kernel, d vxlan.Desired) {
	for _, s := range d.Sandboxes {
		if !slices.Contains(k.Namespaces(), s.Namespace) {
			k.AddSandbox(s.Namespace)
		}
	}
	converge(t, k, d)
}

func converge(t *rapid.T, k *vxlantest.Kernel, d vxlan.Desired) {
	before, _ := k.Read(context.Background(), d)
	ops := vxlan.Plan(d, before)
	if err := k.Apply(context.Background(), ops); err != nil {
		t.Fatalf("%v\nin the plan\n%s", err, text(ops))
	}
	after, _ := k.Read(context.Background(), d)
	if rest := vxlan.Plan(d, after); len(rest) != 0 {
		t.Fatalf("left to do:\n%s\nafter the plan\n%s", text(rest), text(ops))
	}
}

func TestPlanConvergesFromAnywhere(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		k := vxlantest.New()
		d := drawDesired(t)
		settle(t, k, d)
		for range rapid.IntRange(0, 3).Draw(t, "rounds") {
			trample(t, k)
			if rapid.Bool().Draw(t, "new state") {
				d = drawDesired(t)
				settle(t, k, d)
			} else {
				converge(t, k, d) // also if a sandbox has lost its namespace
			}
		}
		d = vxlan.Desired{}
		converge(t, k, d)
		for _, ns := range k.Namespaces() {
			if strings.Contains(ns, "net-") || ns == wireGuardPath {
				t.Errorf("left over: %s", ns)
			}
		}
	})
}

func TestPlanResumesAfterAnyFailure(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		k, d := vxlantest.New(), drawDesired(t)
		for _, s := range d.Sandboxes {
			k.AddSandbox(s.Namespace)
		}
		actual, _ := k.Read(context.Background(), d)
		ops := vxlan.Plan(d, actual)
		if len(ops) == 0 {
			return
		}
		k.FailAt, k.Failure = rapid.IntRange(1, len(ops)).Draw(t, "fails at"), context.DeadlineExceeded
		_ = k.Apply(context.Background(), ops)
		converge(t, k, d)
	})
}

func TestPlanPeersFollowsPlan(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		k := vxlantest.New()
		n := drawNetwork(t, 0, 4096)
		n.Peers = ordered(n.Peers)
		d := encrypting("") // the network may be encrypted
		d.Networks = []vxlan.Network{n}
		settle(t, k, d)
		before := n.Peers
		stay := before[rapid.IntRange(0, len(before)).Draw(t, "gone"):]
		n.Peers = ordered(append(drawNetwork(t, 0, 4096).Peers, stay...))
		d.Networks = []vxlan.Network{n}
		actual, _ := k.Read(context.Background(), d)
		whole, ops := vxlan.Plan(d, actual), vxlan.PlanPeers(n, before)
		if err := k.Apply(context.Background(), ops); err != nil {
			t.Fatal(err)
		}
		actual, _ = k.Read(context.Background(), d)
		if rest := vxlan.Plan(d, actual); len(rest) > 0 || len(ops) != len(whole) {
			t.Fatalf("PlanPeers:\n%s\nPlan:\n%s\nleft to do:\n%s", text(ops), text(whole), text(rest))
		}
	})
}

// ordered returns the peers in the order that PlanPeers needs, each address only once.
func ordered(peers []*vxlan.Peer) (out []*vxlan.Peer) {
	seen := map[netip.Addr]bool{}
	for _, p := range peers {
		if !seen[p.Addrs[0]] {
			seen[p.Addrs[0]], out = true, append(out, p)
		}
	}
	slices.SortFunc(out, vxlan.ComparePeers)
	return out
}

// TestPlanLeavesAloneWhatItCannotRead checks that Plan changes nothing in a namespace that could not be read, deletes
// no link because its other end is in one, and corrects everything else.
func TestPlanLeavesAloneWhatItCannotRead(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		k, d := vxlantest.New(), drawDesired(t)
		settle(t, k, d)
		if len(k.Namespaces()) == 0 {
			return
		}
		dark := rapid.SampledFrom(k.Namespaces()).Draw(t, "unreadable")
		k.Unreadable[dark] = fs.ErrPermission
		actual, _ := k.Read(context.Background(), d)
		if ops := vxlan.Plan(d, actual); len(ops) > 0 {
			t.Fatalf("nothing changed, and without %s the plan is\n%s", dark, text(ops))
		}
		trample(t, k)
		if !slices.Contains(k.Namespaces(), dark) {
			return
		}
		actual, _ = k.Read(context.Background(), d)
		for _, op := range vxlan.Plan(d, actual) {
			if at := vxlan.AffectedNamespaces(op); at[0] == dark {
				t.Fatalf("planned in %s: %s", dark, op)
			}
		}
		delete(k.Unreadable, dark)
		converge(t, k, d)
	})
}

func TestLags(t *testing.T) {
	const ns = "/ns/net-0"
	in := func(name string) vxlan.LinkID { return vxlan.LinkID{Namespace: ns, Name: name} }
	for _, tt := range []struct {
		op   vxlan.Op
		want bool
	}{
		{vxlan.Del{LinkID: in("vx4096"), Entry: vxlan.FDBEntry{}}, true},
		{vxlan.Set{LinkID: in("vx4096"), Entry: vxlan.Neighbor{}}, true},
		{vxlan.SetLink{LinkID: in("vx4096"), MTU: 1400}, true}, // the tunnel's entries depend on it
		{vxlan.DelLink{LinkID: in("vx4096")}, true},
		{vxlan.DelNamespace{Path: ns}, true},
		{vxlan.AddVXLAN{LinkID: in("vx4096")}, false}, // without the tunnel nothing is sent
		{vxlan.SetLink{LinkID: in("sv0123456789ab"), Up: true}, false},
		{vxlan.Set{LinkID: vxlan.LinkID{Namespace: "/ns/task-0", Name: "eth0"}, Entry: vxlan.Neighbor{}}, false},
		{vxlan.AddVeth{LinkID: in("sv0123456789ab")}, false},
	} {
		if path, lags := vxlan.LeavesOldEntries(tt.op); lags != tt.want || lags && path != ns {
			t.Errorf("%s: %q %v", tt.op, path, lags)
		}
	}
}
