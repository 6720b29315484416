package overview

import (
	"net/netip"
	"testing"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
)

func TestClientsOfABoundTaskWhoseDaemonIsDown(t *testing.T) {
	attach := func(task *api.Task, network string) {
		a := swarm.NetworkAttachment{Addresses: []netip.Prefix{netip.MustParsePrefix("10.0.1.2/24")}}
		a.Network.ID, a.Network.Spec.Ingress = network, network == "ingress"
		task.NetworksAttachments = append(task.NetworksAttachments, a)
	}
	for _, test := range []struct {
		name, network, policy string
		started               int
		survives              bool
		want                  string
	}{
		{"a later client", "back", "stay", 50, true,
			"error unreachable for 1m40s: 1 task of web cannot reach db: node h2 was already down…"},
		{"a client that started before the node was marked down", "back", "stay", 105, true,
			"error unreachable for 1m40s: 1 task of web cannot reach db: node h2 was already down…"},
		{"an earlier client", "back", "stay", 200, true, ""},
		{"another network", "front", "stay", 50, true, ""},
		{"only the ingress network", "ingress", "stay", 50, true, ""},
		{"the task is replaced", "back", "move", 50, true, ""},
		{"the machine has failed", "back", "stay", 50, false, ""},
	} {
		t.Run(test.name, func(t *testing.T) {
			w := newWorld()
			w.web.Spec.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: test.network}}
			attach(w.runs(1, 500), test.network)
			attach(w.runs(2, test.started), test.network)

			db := &api.Service{}
			db.ID, db.Spec.Labels = "db", map[string]string{labels.Volume: test.policy}
			db.Spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{
				Mounts: []mount.Mount{{Type: mount.TypeVolume, Source: "data"}},
			}
			peer := w.runs(1, 500)
			peer.ServiceID, peer.ServiceName, peer.NodeID, peer.Spec = "db", "db", "h2", db.Spec.TaskTemplate
			attach(peer, "back")
			attach(peer, "ingress")
			w.others, w.h2.Status.State, w.h2.DownSince = []*api.Service{db}, swarm.NodeStateDown, ago(100)
			if test.survives {
				w.h2.Survivors = []string{peer.ID}
			}
			check(t, OfService(now, w, w.web, w.TasksByService("web")), test.want)
		})
	}
}

func TestTaskWhoseOnlyNodeIsDown(t *testing.T) {
	w := newWorld()
	w.web.Spec.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{"node.id==h2"}}
	w.runs(1, 500).NodeID = "h2"
	w.h2.Status.State, w.h2.DownSince = swarm.NodeStateDown, ago(100)
	check(t, OfService(now, w, w.web, w.TasksByService("web")),
		"error waiting for 1m40s: web cannot run on another node: waiting for node h2…")
}
