package agent_test

import (
	"slices"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
)

// A task starts only after the other nodes have allowed its address. Networks without policy do not wait.
func TestStartWaitsForInboundRules(t *testing.T) {
	protected := map[string]string{labels.AllowFrom: "none"}
	for name, c := range map[string]struct {
		network, service map[string]string
		target           string
		waits            bool
	}{
		"no policy":                 {nil, nil, "net", false},
		"network default":           {protected, nil, "net", true},
		"protected service":         {nil, protected, "net", true},
		"network by name":           {nil, protected, "front", true},
		"policy on another network": {nil, protected, "back", false},
		"egress rules only":         {nil, map[string]string{labels.AllowTo: "none"}, "net", false},
		"watch mode":                {nil, map[string]string{labels.AllowMode: labels.ModeWatch}, "net", true},
	} {
		t.Run(name, func(t *testing.T) {
			n, front, db := newNode(t), &api.Network{}, &api.Service{}
			front.ID, front.Spec.Name, front.Spec.Labels = "net", "front", c.network
			db.ID, db.Spec.Labels = "db", c.service
			db.Spec.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: c.target}}
			n.assignAll(true, front, db, task("t1", "web", running))
			n.untilState("t1", running)
			all := n.all()
			if waits := slices.Contains(all[:slices.Index(all, "start t1")], "settle t1"); waits != c.waits {
				t.Errorf("waited = %t: %q", waits, all)
			}
		})
	}
}

func TestNodeWithoutBridgeFilterRejectsClientsOfProtectedServices(t *testing.T) {
	n, front := newNode(t), &api.Network{}
	n.halt()
	n.noBridgeFilter = true
	n.boot()
	front.ID, front.Spec.Labels = "net", map[string]string{labels.AllowFrom: "none"}
	n.assignAll(true, front, task("t1", "web", running))
	n.untilState("t1", swarm.TaskStateRejected)
}
