package dockerapi

import (
	"fmt"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
)

func mounting(source string) func(*swarm.ServiceSpec) {
	return func(s *swarm.ServiceSpec) {
		s.TaskTemplate.ContainerSpec.Mounts = []mount.Mount{{Type: mount.TypeVolume, Source: source, Target: "/data"}}
	}
}

// expect sends a request, and checks the status and a part of the body.
func (c *cluster) expect(code int, text, method, path string, body any) {
	c.Helper()
	if gotCode, got := c.do(method, path, body); gotCode != code || !strings.Contains(got, text) {
		c.Errorf("%s %s: got %d %s, want %d with %q", method, path, gotCode, got, code, text)
	}
}

func TestStayLabelMustHaveAnEffect(t *testing.T) {
	c := newManager(t)
	stay := labelled(map[string]string{labels.Volume: "stay"})
	c.expect(503, "version 4", "POST", "/services/create", spec("db", stay, mounting("data")))
	c.upgrade()
	with := func(label, value string) func(*swarm.ServiceSpec) {
		return labelled(map[string]string{labels.Volume: "stay", label: value})
	}
	global := func(s *swarm.ServiceSpec) { s.Mode.Global = &swarm.GlobalService{} }
	for want, s := range map[string]swarm.ServiceSpec{
		"use stay or move":             spec("db", with(labels.Volume, "pin"), mounting("data")),
		"mounts no named local volume": spec("db", stay, mounting("")),
		"global service":               spec("db", stay, mounting("data"), global),
		"differs between the tasks":    spec("db", stay, mounting("data-{{.Task.ID}}")),
		"without a time limit":         spec("db", with(labels.FailoverDelay, "1m"), mounting("data")),
		"no replacement task":          spec("db", with(labels.Move, "start-first"), mounting("data")),
	} {
		c.expect(400, want, "POST", "/services/create", s)
	}
	c.create(spec("db", stay, mounting("data-{{.Task.Slot}}")))
}

func TestDefaultVolumePolicy(t *testing.T) {
	c := newManager(t)
	update := func(code int, text string, set map[string]string) {
		t.Helper()
		cluster := c.store.View().Cluster().Copy()
		cluster.Spec.Labels = set
		c.expect(code, text, "POST", fmt.Sprint("/swarm/update?version=", cluster.Version.Index), cluster.Spec)
	}
	update(501, "requires every node", map[string]string{labels.DefaultVolume: "stay"})
	c.expect(501, "requires every node", "GET", "/shoal/volumes", nil)
	c.upgrade()
	update(400, "use stay or move", map[string]string{labels.DefaultVolume: "pin"})
	update(200, "", map[string]string{labels.DefaultVolume: "stay"})
	update(200, "", map[string]string{"team": "shop"})
	if got := c.store.View().Cluster().Spec.Labels[labels.DefaultVolume]; got != "stay" {
		t.Errorf("a client that replaced all labels changed the policy to %q", got)
	}
}

func TestNodeWithBoundVolumesIsRemovedOnlyByForce(t *testing.T) {
	c := newManager(t)
	n := c.addNode("h2", swarm.NodeRoleWorker, swarm.NodeStateDown).Copy()
	n.Description = api.WithVersion(n.Description, api.ProtocolVersion)
	c.commit(api.Update(n))
	c.upgrade()
	binding := api.NewVolumeBinding("data", n)
	binding.Claims = []api.VolumeClaim{{Service: "db", Slot: 1}}
	c.commit(api.Create(binding))
	c.expect(409, "stores volume data of service db", "DELETE", "/nodes/"+n.ID, nil)
	c.expect(200, "", "DELETE", "/nodes/"+n.ID+"?force=1", nil)
	c.expect(200, `"Hostname":"h2","Size":-1,"Services":["db"],"Status":"missing"`, "GET", "/shoal/volumes", nil)
}
