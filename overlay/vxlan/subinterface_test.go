package vxlan_test

import (
	"net/netip"
	"strings"
	"testing"

	"shoal/overlay/vxlan"
)

// TestMacvlan: a task's macvlan link is made once, also if it is the only link, and goes when it is not wanted.
func TestMacvlan(t *testing.T) {
	d := vxlan.Desired{Gateway: example().Gateway,
		Sandboxes: []vxlan.Sandbox{{ID: "t", Namespace: "/run/shoal/task-t"}}}
	k := kernel(t, d)
	task := &d.Sandboxes[0]
	task.Interfaces = []vxlan.Interface{{Name: "lan", MAC: "02:00:00:00:00:53", Addrs: prefixes("192.0.2.53/24"),
		Sub: vxlan.Subinterface{Kind: vxlan.KindMacvlan, Parent: d.Gateway.Name, Mode: "bridge"}}}
	task.Routes = []vxlan.SandboxRoute{
		{Dst: netip.MustParsePrefix("0.0.0.0/0"), Via: netip.MustParseAddr("192.0.2.1"), Interface: "lan"}}
	made := text(next(t, k, d))
	for _, want := range []string{"type macvlan mode bridge", "02:00:00:00:00:53", "192.0.2.53/24", "via 192.0.2.1"} {
		if !strings.Contains(made, want) {
			t.Errorf("the plan lacks %q:\n%s", want, made)
		}
	}
	if again := next(t, k, d); len(again) > 0 {
		t.Errorf("a second plan:\n%s", text(again))
	}
	task.Interfaces, task.Routes = nil, nil
	if ops := next(t, k, d); len(ops) != 1 || ops[0] != (vxlan.DelLink{LinkID: vxlan.LinkID{
		Namespace: task.Namespace, Name: "lan"}}) {
		t.Errorf("without it:\n%s", text(ops))
	}
}
