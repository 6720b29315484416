package dockerapi

import (
	"context"
	"fmt"
	"net"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/orchestrate/localvolumes"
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
	n := c.bind()
	c.expect(409, "stores volume data of service db", "DELETE", "/nodes/"+n.ID, nil)
	c.expect(200, "", "DELETE", "/nodes/"+n.ID+"?force=1", nil)
	c.expect(200, `"Hostname":"h2","Size":-1,"Services":["db"],"Status":"missing"`, "GET", "/shoal/volumes", nil)
}

// bind upgrades the cluster, and binds the service db to the volume data on a second node, which is down.
func (c *cluster) bind() *api.Node {
	n := c.addNode("h2", swarm.NodeRoleWorker, swarm.NodeStateDown).Copy()
	n.Description, n.Status.Addr = api.WithVersion(n.Description, api.ProtocolVersion), "127.0.0.1"
	c.commit(api.Update(n))
	c.upgrade()
	binding := api.NewVolumeBinding("data", n)
	binding.Claims = []api.VolumeClaim{{Service: "db", Slot: 1}}
	c.commit(api.Create(binding))
	return c.store.View().Node(n.ID)
}

func TestOnlyARequestForMoveEndsBindings(t *testing.T) {
	c := newManager(t)
	c.bind()
	id := c.create(spec("db", mounting("data")))
	restored := c.store.View().Service(id).Copy()
	restored.Spec.Labels = map[string]string{labels.Volume: "move"}
	c.commit(api.Update(restored))
	for i, step := range []struct {
		policy, query string
		bound         bool
	}{
		{"stay", "", true}, {"stay", "&rollback=previous", true}, {"move", "", true}, {"", "", true},
		{"move", "", false},
	} {
		next := spec("db", mounting("data"))
		if step.policy != "" {
			next.Labels = map[string]string{labels.Volume: step.policy}
		}
		path := fmt.Sprint("/services/db/update?version=", c.store.View().Service(id).Version.Index, step.query)
		if c.expect(200, "", "POST", path, next); c.store.View().HasVolumeClaims("db") != step.bound {
			t.Errorf("step %d: want bound=%t", i, step.bound)
		}
	}
}

func TestNoSecondTaskStartsWhileTheMachineResponds(t *testing.T) {
	c := newManager(t)
	c.bind()
	self := c.self().Copy()
	self.Volumes = &api.VolumeInventory{Local: []string{"data"}}
	c.commit(api.Update(self))
	responds := true
	c.api.cfg.Proposer = bindingProposer{c, c.api.store, func(_ context.Context, address string) bool {
		return responds && address == "127.0.0.1:7946"
	}}
	c.expect(409, "machine still responds", "POST", "/shoal/volumes/release?name=data", nil)
	c.expect(409, "machine still responds", "POST", "/shoal/volumes/moves?no-copy=1&name=data&node="+self.ID, nil)
	responds = false
	c.expect(200, "", "POST", "/shoal/volumes/release?name=data", nil)
}

func TestAMachineThatJoinedAgainTakesOverItsVolume(t *testing.T) {
	c := newManager(t)
	again := c.bind().Copy()
	again.ID, again.Number, again.Status.State = api.NewID(), again.Number+1, swarm.NodeStateReady
	again.Volumes = &api.VolumeInventory{Local: []string{"data"}}
	c.commit(api.Create(again))
	c.api.cfg.Proposer = bindingProposer{c, c.api.store, func(context.Context, string) bool { return true }}
	c.expect(200, "", "POST", "/shoal/volumes/moves?no-copy=1&name=data&node="+again.ID, nil)
}

func TestBindVolumesOnSharedStorageCanBeExported(t *testing.T) {
	c := newManager(t)
	c.upgrade()
	self := c.self().Copy()
	self.Volumes = &api.VolumeInventory{Shared: []string{"share"}}
	c.commit(api.Update(self))
	for from, want := range map[string]string{"": self.ID, self.ID: self.ID, "other": ""} {
		if got, err := localvolumes.FindExportSource(c.store.View(), "share", from); got != want {
			t.Errorf("from %q: got %q (%v), want %q", from, got, err, want)
		}
	}
}

func TestMachineRespondsWithoutItsDaemon(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	if err := listener.Close(); err != nil || !machineResponds(t.Context(), listener.Addr().String()) {
		t.Errorf("a refused connection does not count as a response: %v", err)
	}
}

func TestDeployerEndsOnlyTheClaimsOfItsService(t *testing.T) {
	c := newManager(t)
	c.bind()
	shared := *c.store.View().Bindings("data")[0]
	shared.Claims = []api.VolumeClaim{{Service: "db", Slot: 1}, {Service: "shop_db", Slot: 1}}
	c.commit(api.Update(&shared))
	own := spec("shop_db", labelled(map[string]string{api.LabelStack: "shop", labels.Volume: "move"}))
	c.send(shopUser, "POST /services/create", own, "")
	if v := c.store.View(); v.HasVolumeClaims("shop_db") || !v.HasVolumeClaims("db") {
		t.Errorf("%+v", v.Bindings("data")[0])
	}
}
