package dockerapi

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/moby/moby/api/pkg/authconfig"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

// movingTag makes every query of a tag return a new digest: the number of the query, and the user who sent it.
func (c *cluster) movingTag() {
	queries := 0
	c.api.cfg.PinImage = func(_ context.Context, _, auth string, _ api.ImageDigests,
	) (api.ImageDigests, []string, error) {
		queries++
		login, err := authconfig.Decode(auth)
		return api.ImageDigests{api.AnyArchitecture: fmt.Sprint(queries, login.Username)}, nil, err
	}
}

// changeWeb reads the service web, edits it and sends it back, as Docker's clients do. It returns the new digest.
func (c *cluster) changeWeb(query string, edit func(*swarm.ServiceSpec)) string {
	c.Helper()
	var read swarm.Service
	if body := c.get("/services/web", &read); strings.Contains(body, "@") || strings.Contains(body, "Digests") {
		c.Errorf("the client reads a digest that it did not send: %s", body)
	}
	edit(&read.Spec)
	path := fmt.Sprintf("/services/web/update?version=%d&%s", read.Version.Index, query)
	if code, body := c.do("POST", path, read.Spec); code != 200 {
		c.Fatalf("update: %d %s", code, body)
	}
	return c.store.View().ServiceByName("web").ImageDigests[api.AnyArchitecture]
}

func TestTagIsResolvedOnlyWhenTasksAreReplaced(t *testing.T) {
	c := newManager(t)
	c.upgrade()
	c.movingTag()
	if code, body := c.sendAuth("/services/create", spec("web"), "anna"); code != 201 {
		t.Fatalf("create: %d %s", code, body)
	}
	same := func(*swarm.ServiceSpec) {}
	for _, step := range []struct {
		name, query string
		edit        func(*swarm.ServiceSpec)
		want        string
	}{
		{"the same spec", "", same, "1anna"},
		{"scale", "", func(s *swarm.ServiceSpec) { s.Mode.Replicated.Replicas = new(uint64(3)) }, "1anna"},
		{"label", "", func(s *swarm.ServiceSpec) { s.Labels["a"] = "b" }, "1anna"},
		{"constraint", "", func(s *swarm.ServiceSpec) {
			s.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{"node.role==manager"}}
		}, "1anna"},
		{"force", "", func(s *swarm.ServiceSpec) { s.TaskTemplate.ForceUpdate++ }, "2anna"},
		{"rollback", "rollback=previous", same, "1anna"},
		{"second rollback", "rollback=previous", same, "2anna"},
		{"environment", "", func(s *swarm.ServiceSpec) { s.TaskTemplate.ContainerSpec.Env = []string{"A=1"} }, "3anna"},
	} {
		if got := c.changeWeb(step.query, step.edit); got != step.want {
			t.Errorf("%s: digest %q, want %q", step.name, got, step.want)
		}
	}
}

func TestRepeatedJobResolvesItsTagAgain(t *testing.T) {
	c := newManager(t)
	c.upgrade()
	c.movingTag()
	c.create(spec("web", func(s *swarm.ServiceSpec) { s.Mode.GlobalJob = &swarm.GlobalJob{} }))
	if got := c.changeWeb("", func(*swarm.ServiceSpec) {}); got != "2" {
		t.Errorf("digest %q, want the result of the second query", got)
	}
}

func TestServiceOfAnOlderClusterIsPinnedByItsNextUpdate(t *testing.T) {
	c := newManager(t)
	c.movingTag()
	c.create(spec("web"))
	c.addNode("h2", swarm.NodeRoleWorker, swarm.NodeStateReady)
	upgraded := c.self().Copy()
	upgraded.Description = api.WithVersion(upgraded.Description, api.ProtocolVersion)
	c.commit(api.Update(upgraded))
	agreed := c.store.View().Cluster().Copy()
	agreed.RaiseVersion(c.store.View().Nodes())
	c.commit(api.Update(agreed))
	if got := c.changeWeb("", func(s *swarm.ServiceSpec) { s.Mode.Replicated.Replicas = new(uint64(3)) }); got != "" {
		t.Errorf("scaling pinned the digest %q, which replaces the running tasks", got)
	}
	if got := c.changeWeb("", func(s *swarm.ServiceSpec) { s.TaskTemplate.ForceUpdate++ }); got != "1" {
		t.Errorf("digest %q after a forced update, want the result of the first query", got)
	}
	if _, body := c.do("POST", "/services/create", spec("other")); !strings.Contains(body, "h2 runs version 1") {
		t.Errorf("no warning names the node that ignores digests: %s", body)
	}
}
