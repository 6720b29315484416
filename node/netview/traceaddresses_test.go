package netview

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/dataplane/lb"
	"shoal/dataplane/trace"
	"shoal/node/netsync"
	"shoal/overlay/endpoint"
)

func lanNetwork(name string) *api.Network {
	n := &api.Network{}
	n.Spec.Name, n.Spec.Scope, n.Spec.DriverConfiguration = name, api.ScopeSwarm, &swarm.Driver{Name: "macvlan"}
	return n
}

func TestEndpointsOmitHeldFloatingAddresses(t *testing.T) {
	s, table := sources(), endpoint.New("n1", 1)
	table.Set(endpoint.NodeKey, endpoint.Value{Attachments: []endpoint.Attachment{{NetworkID: "net"},
		{NetworkID: netsync.HeldAddrs, Addrs: []netip.Addr{netip.MustParseAddr("192.0.2.80")}}}})
	s.Discovery = member{table}
	if got := s.endpoints(); len(got) != 1 || got[0].Network != "front" {
		t.Errorf("got %+v, want only the endpoint on front", got)
	}
}

func TestTraceQueriesTheNodeOfALANAddress(t *testing.T) {
	for name, c := range map[string]struct {
		network *api.Network
		want    []string
	}{"LAN": {lanNetwork("back"), []string{"n2"}}, "unknown": {nil, []string{"n2"}}, "overlay": {&api.Network{}, nil}} {
		s, _ := cluster(t)
		if c.network != nil {
			s.Networks["back"] = c.network
		}
		w := &tracer{s: s, to: []netip.AddrPort{netip.MustParseAddrPort("10.0.2.3:80")}}
		if got := w.reached(); !slices.Equal(got, c.want) {
			t.Errorf("%s network: queries %v, want %v", name, got, c.want)
		}
	}
}

func TestReasonsForLANAddresses(t *testing.T) {
	s, _ := cluster(t)
	s.Networks["back"] = lanNetwork("back")
	hub := &api.Service{}
	hub.Spec.Name, hub.Spec.Mode.Replicated = "hub", &swarm.ReplicatedService{Replicas: new(uint64(1))}
	hub.Endpoint.VirtualIPs = []swarm.EndpointVirtualIP{
		{NetworkID: "back", Addr: netip.MustParsePrefix("10.0.2.53/24")}}
	s.Services = map[string]*api.Service{"hub": hub}
	for to, want := range map[string]string{
		"10.0.2.3:80":  "unchanged",
		"10.0.2.53:80": "10.0.2.53 is the address of service hub, which has no running task",
	} {
		got := s.explain(t.Context(), origin{node: "n1"}, lb.TCP, nil,
			[]trace.Path{{Verdict: trace.LeftCluster, Dst: netip.MustParseAddrPort(to), Reason: "unchanged"}})
		if got[0].Reason != want {
			t.Errorf("to %s: got %q, want %q", to, got[0].Reason, want)
		}
	}
}
