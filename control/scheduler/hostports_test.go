package scheduler

import (
	"testing"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

func TestOpenPorts(t *testing.T) {
	const host, ingress = swarm.PortConfigPublishModeHost, swarm.PortConfigPublishModeIngress
	requested := []swarm.PortConfig{
		{PublishMode: host, TargetPort: 80},
		{PublishMode: host, Protocol: network.TCP, TargetPort: 81},
		{PublishMode: host, Protocol: network.UDP, TargetPort: 80, PublishedPort: 5353},
		{PublishMode: ingress, TargetPort: 82},
	}
	first := api.HostPorts.First
	n := newNode()
	n.add(&api.Task{Task: swarm.Task{ID: "other", DesiredState: swarm.TaskStateRunning}, Ports: []swarm.PortConfig{
		{PublishMode: host, PublishedPort: first}}})
	mesh := func(p api.PortKey) bool { return p == api.PortKey{Protocol: network.TCP, Port: first + 2} }
	chosen := n.openPorts(requested, mesh)
	want := []uint32{first + 1, first + 3, 5353, 0}
	for i, p := range chosen {
		if p.PublishedPort != want[i] {
			t.Errorf("port %d is %d, want %d", i, p.PublishedPort, want[i])
		}
	}
	if requested[0].PublishedPort != 0 {
		t.Error("the service's own ports were changed")
	}
	if next := n.openPorts(requested, mesh)[0].PublishedPort; next != first+4 {
		t.Errorf("a port is chosen again at once: %d", next)
	}
	n.lastPort = api.HostPorts.Last
	if around := n.openPorts(requested, mesh)[0].PublishedPort; around != first+1 {
		t.Errorf("after the last port comes %d", around)
	}
	if none := n.openPorts(requested[3:], nil); &none[0] != &requested[3] {
		t.Error("ports of the mesh are copied although nothing is to be chosen")
	}
}
