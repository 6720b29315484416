package vxlan_test

import (
	"net/netip"
	"strings"
	"testing"

	"shoal/overlay/vxlan"
)

const selfManagedPath = "/run/shoal/task-1"

// changedByContainer returns the example with a self-managed sandbox, and the kernel's state after a change to it.
func changedByContainer(t *testing.T, change func(links map[string]vxlan.Link)) (vxlan.Desired, vxlan.Actual) {
	t.Helper()
	d := example()
	actual, err := kernel(t, d).Read(t.Context(), d)
	if err != nil {
		t.Fatal(err)
	}
	change(actual.Namespaces[selfManagedPath].Links)
	d.Sandboxes[0].SelfManaged = true
	return d, actual
}

func editLink(name string, edit func(*vxlan.Link)) func(map[string]vxlan.Link) {
	return func(links map[string]vxlan.Link) {
		link := links[name]
		edit(&link)
		links[name] = link
	}
}

// Shoal reads only its own routes, so a default route through a VPN looks like a missing route.
var routeThroughVPN = editLink("eth1", func(l *vxlan.Link) { l.Routes = nil })

func TestChangesOfAContainerAreNotDrift(t *testing.T) {
	for name, change := range map[string]func(map[string]vxlan.Link){
		"default route": routeThroughVPN,
		"added address": editLink("eth0", func(l *vxlan.Link) {
			l.Addrs = append(l.Addrs, prefixes("10.0.1.99/24")...)
		}),
		"deleted address": editLink("eth1", func(l *vxlan.Link) { l.Addrs, l.Routes = nil, nil }),
		"MTU":             editLink("eth0", func(l *vxlan.Link) { l.MTU = 1280 }),
		"MAC address":     editLink("eth0", func(l *vxlan.Link) { l.MAC = "02:00:00:00:00:01" }),
		"link down":       editLink("eth1", func(l *vxlan.Link) { l.Up, l.Routes = false, nil }),
		"renamed link":    func(links map[string]vxlan.Link) { delete(links, "eth1") },
		"own veth pair":   func(links map[string]vxlan.Link) { links["eth7"] = vxlan.Link{Kind: vxlan.KindVeth} },
	} {
		t.Run(name, func(t *testing.T) {
			d, actual := changedByContainer(t, change)
			if ops := vxlan.Plan(d, actual); len(ops) > 0 {
				t.Errorf("the plan undoes the change:\n%s", text(ops))
			}
			d.Sandboxes[0].SelfManaged = false
			if len(vxlan.Plan(d, actual)) == 0 {
				t.Error("the change is not repaired in an ordinary sandbox")
			}
		})
	}
}

func TestSelfManagedSandboxFollowsItsNetworks(t *testing.T) {
	connect := func(d vxlan.Desired) vxlan.Desired {
		s := d.Sandboxes[0]
		s.Interfaces = append(s.Interfaces, vxlan.Interface{Name: "eth2", NetworkID: "ingress",
			MAC: "02:42:0a:00:00:05", Addrs: prefixes("10.0.0.5/24"), MTU: 1450})
		s.Routes = []vxlan.SandboxRoute{
			{Dst: netip.MustParsePrefix("0.0.0.0/0"), Via: netip.MustParseAddr("10.0.0.1"), Interface: "eth2"}}
		d.Sandboxes = []vxlan.Sandbox{s}
		return d
	}
	for _, vpn := range []bool{false, true} {
		d, actual := changedByContainer(t, func(links map[string]vxlan.Link) {
			if vpn {
				routeThroughVPN(links)
			}
		})
		got := text(vxlan.PlanAfter(d.Sandboxes, connect(d), actual))
		if !strings.Contains(got, "ip addr replace 10.0.0.5/24 dev eth2") {
			t.Errorf("VPN %v: the new interface has no address:\n%s", vpn, got)
		}
		if moved := strings.Contains(got, "via 10.0.0.1"); moved == vpn {
			t.Errorf("VPN %v: the default route is moved: %v\n%s", vpn, moved, got)
		}
	}
}

func TestRecreatedInterfaceGetsNoDefaultRoute(t *testing.T) {
	d := example()
	k := kernel(t, d)
	d.Sandboxes[0].SelfManaged = true
	deleted := vxlan.DelLink{LinkID: vxlan.LinkID{Namespace: selfManagedPath, Name: "eth1"}}
	if err := k.Apply(t.Context(), []vxlan.Op{deleted}); err != nil {
		t.Fatal(err)
	}
	got := text(next(t, k, d))
	if !strings.Contains(got, "172.18.0.2/16 dev eth1") || strings.Contains(got, "via 172.18.0.1") {
		t.Errorf("want the address and no default route:\n%s", got)
	}
}
