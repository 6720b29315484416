package netview

import (
	"net/netip"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/dataplane/trace"
)

// TestMissingBackendIsExplainedByTaskStates: if a service has no backend, the reason has the states of its tasks.
func TestMissingBackendIsExplainedByTaskStates(t *testing.T) {
	s, _ := cluster(t)
	web, task, host := &api.Service{}, &api.Task{}, &api.Node{}
	web.ID, web.Spec.Name = "web", "web"
	host.ID, host.Description.Hostname = "n2", "h2"
	task.ID, task.ServiceID, task.ServiceName, task.Slot, task.NodeID = "t1", "web", "web", 1, "n2"
	task.DesiredState = swarm.TaskStateRunning
	task.Status.State, task.Status.Err = swarm.TaskStateStarting,
		"takes no requests yet: waits until 80/tcp accepts connections"
	s.Manager = managerView(t, web, task, host)
	svc := &api.Service{}
	svc.ID, svc.Spec.Name = "web", "web"
	svc.Endpoint.VirtualIPs = []swarm.EndpointVirtualIP{{Addr: netip.MustParsePrefix("10.0.1.2/24")}}
	svc.Endpoint.Ports = []swarm.PortConfig{{PublishedPort: 8080, PublishMode: swarm.PortConfigPublishModeIngress}}
	s.Services = map[string]*api.Service{"web": svc}
	const want = "service web has no ready tasks: web.1 on h2 is starting: takes no requests yet: waits " +
		"until 80/tcp accepts connections"
	for dst, want := range map[string]string{"10.0.1.2:80": want, "169.254.128.2:8080": want, "10.0.1.9:80": ""} {
		p := trace.Path{Verdict: trace.Refused, Dst: netip.MustParseAddrPort(dst),
			Hops: []trace.Hop{{Result: "no backend"}}}
		if got := s.explain(t.Context(), origin{}, trace.Ping, nil, []trace.Path{p}); got[0].Reason != want {
			t.Errorf("%s: %q, want %q", dst, got[0].Reason, want)
		}
	}
	s.Manager = managerView(t)
	if got := s.explainNoBackend(t.Context(), svc); got != "service web has no ready tasks" {
		t.Error(got)
	}
}
