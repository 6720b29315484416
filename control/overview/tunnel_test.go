package overview

import (
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/problem"
)

func TestConnectivityCauseReplacesSymptoms(t *testing.T) {
	type codes = []api.ProblemCode
	broken, nat, lost := problem.DataPathBroken, problem.BehindNAT, problem.AddressLost
	failed, noPath := problem.TunnelFailed, problem.TunnelUnreachable
	for name, c := range map[string]struct {
		tunneled        bool
		own, peer, want codes
	}{
		"no cause":        {true, codes{broken}, nil, codes{broken}},
		"behind NAT":      {false, codes{broken, nat}, nil, codes{nat}},
		"peer behind NAT": {false, codes{broken}, codes{nat}, nil},
		"no path":         {true, codes{broken, noPath}, codes{noPath}, codes{noPath}},
		"failed":          {true, codes{broken, noPath, failed}, nil, codes{failed}},
		"peer failed":     {true, codes{broken, noPath}, codes{failed}, nil},
		"renumbered": {false, codes{broken, problem.NetworkSetupFailed, problem.LinkLossy, lost}, nil,
			codes{lost}},
		"peer renumbered": {false, codes{broken, problem.NetworkSetupFailed}, codes{lost},
			codes{problem.NetworkSetupFailed}},
		"ordinary pair": {false, codes{broken, failed}, nil, codes{broken, failed}},
	} {
		node := func(id, other string, reported codes) *api.Node {
			n := &api.Node{}
			n.ID = id
			for _, code := range reported {
				n.Capabilities.Conditions = append(n.Capabilities.Conditions, api.Condition{Code: code, Object: other})
			}
			return n
		}
		n, peer := node("a", "b", c.own), node("b", "a", c.peer)
		peer.Tunneled = c.tunneled
		var got codes
		for _, p := range OfNode(now, n, func() []*api.Node { return []*api.Node{n, peer} }).Problems {
			got = append(got, p.Code)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

func TestAdviceForDownTunnelNodeNamesPort(t *testing.T) {
	for _, n := range []*api.Node{{}, {Tunneled: true}} {
		n.Status.State = swarm.NodeStateDown
		if advice := OfNode(now, n, nil).Problems[0].Advice; strings.Contains(advice, "7949/udp") != n.Tunneled {
			t.Errorf("Tunneled is %t: %s", n.Tunneled, advice)
		}
	}
}

// The managers cannot tell a stopped shoald from a shoald whose certificate has expired or whose address has changed.
func TestAdviceForADownNodeLeadsToTheNodesOwnDiagnosis(t *testing.T) {
	for _, edit := range []func(*api.Node){
		func(*api.Node) {},
		func(n *api.Node) { n.Tunneled = true },
		func(n *api.Node) { n.ManagerStatus = &swarm.ManagerStatus{} },
		func(n *api.Node) { n.Spec.Availability = swarm.NodeAvailabilityDrain },
	} {
		n := &api.Node{}
		n.Status.State = swarm.NodeStateDown
		edit(n)
		if p := OfNode(now, n, nil).Problems[0]; !strings.Contains(p.Advice, "netctl status on that node") {
			t.Errorf("%s: %s", p.Code, p.Advice)
		}
	}
}
