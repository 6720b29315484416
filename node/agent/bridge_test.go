package agent_test

import (
	"net/netip"
	"os"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

// gateway is the address on the node's bridge that every task of these tests has.
var gateway = netip.MustParsePrefix("172.18.0.9/16")

func (*network) GatewayAddr(string) netip.Prefix { return gateway }

// TestBridge: the task of a service without networks has an address on its node's bridge, which people see, and which
// its own name leads to.
func TestBridge(t *testing.T) {
	n := newNode(t)
	plain, mesh := task("t1", "web", swarm.TaskStateRunning), task("t2", "web", swarm.TaskStateRunning)
	plain.NetworksAttachments, plain.Spec.Networks = nil, nil
	mesh.NetworksAttachments[0].Network.Spec.Ingress = true
	both := task("t3", "web", swarm.TaskStateRunning)
	n.assign(true, plain, mesh, both)
	for id, want := range map[string][]string{"t1": {"bridge"}, "t2": {"front", "bridge"}, "t3": {"front"}} {
		n.untilState(id, swarm.TaskStateRunning)
		var names []string
		for _, at := range n.agent.Task(id).NetworksAttachments {
			names = append(names, at.Network.Spec.Name)
		}
		if strings.Join(names, ",") != strings.Join(want, ",") {
			t.Errorf("%s is on %q, not %q", id, names, want)
		}
	}
	container := api.ContainerID("t1")
	spec, err := n.runtime.Spec(t.Context(), container)
	if err != nil {
		t.Fatal(err)
	}
	hosts, err := os.ReadFile(spec.Hosts)
	if err != nil || !strings.Contains(string(hosts), "172.18.0.9\t"+container[:12]) {
		t.Errorf("hosts %q %v", hosts, err)
	}
}
