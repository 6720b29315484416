package provision

import (
	"fmt"
	"slices"
	"testing"

	"shoal/control/api/labels"
)

func TestTunnelNodesShareAnAddressAndNeedNoOpenPorts(t *testing.T) {
	servers := []*server{host(t, 1), host(t, 2), host(t, 2, "hostname other")}
	var c cluster
	_, err := planInstall(servers, c, InstallOptions{})
	expectError(t, err, "add --tunnel")
	for i, next := range servers {
		plan, err := planInstall(servers, c, InstallOptions{Tunnel: true})
		if err != nil || roles(plan) != "Mww" || len(planProbes(plan, c)) > 0 {
			t.Fatalf("after %d joins: got %s, the probes %v and the error %v", i, roles(plan), planProbes(plan, c), err)
		}
		c.admit(next, plan[i].manager)
		if plan[i].tunnel {
			c.tunnels.Nodes = append(c.tunnels.Nodes, next.membership.NodeID)
		}
	}
}

func TestJoinCandidatesOfAnUnlistedManager(t *testing.T) {
	in := installer{InstallOptions: InstallOptions{Saved: func(string) string { return "" }}}
	for endpoint, want := range map[string]string{"": "[10.0.0.1 10.0.0.2]", "203.0.113.7": "[10.0.0.1 203.0.113.7]"} {
		var c cluster
		c.admit(host(t, 1), true)
		c.nodes[0].Spec.Labels = map[string]string{labels.TunnelEndpoint: endpoint}
		p := placement{server: host(t, 2), tunnel: true}
		p.addr, p.destination = p.sshAddr, "root@10.0.0.2"
		var got []string
		for _, candidate := range in.joinCandidates(t.Context(), p, c) {
			got = append(got, candidate.to.addr.String())
		}
		if fmt.Sprint(got) != want {
			t.Errorf("with the endpoint %q: got %v, want %s", endpoint, got, want)
		}
	}
}

func TestTunnelAddressIsNoSSHDestination(t *testing.T) {
	var c cluster
	c.admit(host(t, 1), false)
	c.admit(host(t, 2), false)
	c.tunnels.Nodes = []string{"id-h1", "id-h2"}
	c.nodes[0].Spec.Labels = map[string]string{labels.TunnelEndpoint: "vps.example.com:5000"}
	got, err := destinations(c, nil, nil, "")
	if err != nil {
		t.Fatal(err)
	}
	expectError(t, new(upgrader).connectNode(t.Context(), c.nodes[1], got[1]), "add --ssh h2=")
	got, err = destinations(c, nil, []string{"h2=home"}, "")
	if want := []string{"root@vps.example.com", "home"}; err != nil || !slices.Equal(got, want) {
		t.Errorf("got %v and %v, want %v", got, err, want)
	}
}
