package dockerapi

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/api/routes"
)

func TestUpdateAndRollbackNameLostProtections(t *testing.T) {
	const host, lost = "http.host=a.example", "service shop_web is no longer protected by shoal.http.clients"
	c := newHTTPManager(t)
	open, closed := site("shop_web", host), site("shop_web", host, "http.clients=10.0.0.0/8")
	c.create(open)
	expect := func(query string, s swarm.ServiceSpec, want string) {
		t.Helper()
		got := c.send(admin, c.serviceUpdate("shop_web")+query, s, "")
		if !strings.Contains(got, want) || want != lost && strings.Contains(got, "protected") {
			t.Errorf("got %s, want %q", got, want)
		}
	}
	expect("", closed, "")
	expect("&rollback=previous", open, lost)
	down := &api.Node{Number: 3}
	down.ID, down.Spec.Role, down.Status.State = "n3", swarm.NodeRoleWorker, swarm.NodeStateDown
	down.Description = api.WithVersion(swarm.NodeDescription{Hostname: "h3"}, api.ProtocolVersion)
	c.commit(api.Create(down))
	expect("", closed, "nodes that are down (h3) do not enforce shoal.http.clients")

	before := c.store.View()
	expect("", open, lost)
	got := stepProtectionWarnings(before, c.store.View(), api.StackStep{Kind: api.KindService, Name: "shop_web"})
	if len(got) != 1 || !strings.HasSuffix(got[0], lost) {
		t.Errorf("the check of a deployment warns %q", got)
	}
}

func TestDeployerLosesARevokedHostNameButCanDeploy(t *testing.T) {
	c := newHTTPManager(t)
	task := c.addTask(c.create(site("shop_web", "http.host=revoked.example")), c.self().ID, 1)
	canExec := func() bool { return shopUser.CheckContainer(c.store.View(), routes.ExecCreate, task, "web") == nil }
	if canExec() {
		t.Error("the deployer can run commands behind a host name that is not granted")
	}
	complying := site("shop_web", "http.host=a.shop.example")
	c.send(shopUser, c.serviceUpdate("shop_web"), complying, "")
	if !canExec() {
		t.Error("the deployer cannot run commands in the updated service")
	}
	c.send(shopUser, c.serviceUpdate("shop_web")+"&rollback=previous", complying, "")
	if got := c.store.View().ServiceByName("shop_web").Spec.Labels[labels.HTTPHost]; got != "a.shop.example" {
		t.Errorf("a rollback returns to the host name %s", got)
	}
}

func TestUpdateToADigestIsNotUndone(t *testing.T) {
	old, bad := "sha256:"+strings.Repeat("a", 64), "sha256:"+strings.Repeat("b", 64)
	following := func(digest string) swarm.ServiceSpec {
		return spec("web", labelled(map[string]string{labels.Update: "1h"}),
			func(s *swarm.ServiceSpec) { s.TaskTemplate.ContainerSpec.Image = "web:1@" + digest })
	}
	c := newHTTPManager(t)
	c.create(following(bad))
	c.send(admin, c.serviceUpdate("web"), following(old), "")
	if got := c.store.View().ServiceByName("web").RolledBackDigests; len(got) != 1 || got[0] != bad {
		t.Errorf("automatic updates skip %v", got)
	}
}
