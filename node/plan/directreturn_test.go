package plan

import (
	"fmt"
	"testing"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
)

// meshInput has a service that publishes its port 80 at 8080, and one task of it on this node.
func meshInput() Input {
	ingress := ingressNetwork()
	task := localTask("t", ingress.ID, "10.0.0.5/24")
	task.Task.ServiceID = "web"
	web := publish(aService("web", ""), 80, 8080, swarm.PortConfigPublishModeIngress)
	return Input{Self: me, Networks: []*api.Network{ingress}, Services: []*api.Service{web}, Local: []Local{task}}
}

func TestWhoReturnsDirectly(t *testing.T) {
	const one = "[{6 8080}] [{{6 8080} 10.0.0.5:80}]"
	for _, row := range []struct {
		name   string
		node   bool
		labels map[string]string
		twice  bool // another published port leads to the same one
		want   string
	}{
		{name: "nobody asks", want: "[] []"},
		{name: "the service asks", labels: map[string]string{labels.Return: "direct"}, want: one},
		{name: "the node asks", node: true, want: one},
		{name: "the service declines", node: true, labels: map[string]string{labels.Return: "entry"}, want: "[] []"},
		{name: "clients are hidden", node: true, labels: map[string]string{labels.Source: "nat"}, want: "[] []"},
		{name: "egress is restricted", node: true, labels: map[string]string{labels.AllowTo: "none"}, want: "[] []"},
		{name: "clients are restricted", node: true, labels: map[string]string{labels.AllowFrom: "none"}, want: one},
		{name: "two published ports", node: true, twice: true, want: "[] []"},
	} {
		in := meshInput()
		in.Self.DirectReturn, in.Services[0].Spec.Labels = row.node, row.labels
		if row.twice {
			publish(in.Services[0], 80, 8081, swarm.PortConfigPublishModeIngress)
		}
		if d := Compile(in).Direct; fmt.Sprint(d.Ports, d.Tasks) != row.want {
			t.Errorf("%s: %+v", row.name, d)
		}
	}
}

// TestWhoIsTracked: links, balancer and firewall of a task agree on whether it has connection tracking.
func TestWhoIsTracked(t *testing.T) {
	for name, row := range map[string]struct {
		change  func(*Input)
		tracked bool
	}{
		"a plain task":    {func(*Input) {}, false},
		"an older kernel": {func(in *Input) { in.Self.Untracked = false }, true},
		"no eBPF":         {func(in *Input) { in.Self.TrackedReturnPath = true }, true},
		"tracked before":  {func(in *Input) { in.Local[0].Tracked = true }, true},
		"a sidecar":       {func(in *Input) { in.Local[0].SelfManaged = true }, true},
		"published UDP":   {func(in *Input) { in.Services[0].Endpoint.Ports[0].Protocol = network.UDP }, true},
		"UDP in host mode": {func(in *Input) {
			in.Local[0].Task.Ports = []swarm.PortConfig{
				{Protocol: network.UDP, PublishMode: swarm.PortConfigPublishModeHost}}
		}, false},
		"NET_ADMIN": {func(in *Input) {
			in.Local[0].Task.Spec.ContainerSpec = &swarm.ContainerSpec{CapabilityAdd: []string{"NET_ADMIN"}}
		}, true},
	} {
		in := meshInput()
		in.Self.Untracked = true
		row.change(&in)
		out := Compile(in)
		f := out.Firewalls[1]
		got := [...]bool{!out.Overlay.Sandboxes[0].Untracked, !out.Balancers[1].Untracked, !f.Untracked,
			f.ReturnPath != nil}
		if want := row.tracked; got != [...]bool{want, want, want, want} {
			t.Errorf("%s: tracked %v, want %t", name, got, want)
		}
	}
}

// TestUntrackedWithoutEBPF: only the return path needs eBPF, so a task that is not on the ingress network needs no
// connection tracking on the kernel datapath.
func TestUntrackedWithoutEBPF(t *testing.T) {
	in := meshInput()
	in.Self.Untracked, in.Self.TrackedReturnPath = true, true
	in.Local[0].Task.NetworksAttachments = nil
	if f := Compile(in).Firewalls[1]; !f.Untracked || f.ReplyOnlyLink != "" {
		t.Errorf("the task's firewall is %+v, want no connection tracking and no return path", f)
	}
}
