package dockerapi

import (
	"context"
	"fmt"
	"maps"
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

func TestImageUpdateLabelsAreValidated(t *testing.T) {
	c := newManager(t)
	digest := "@sha256:" + strings.Repeat("a", 64)
	create := func(name, image, interval, mode string, job bool) (int, string) {
		return c.do("POST", "/services/create", spec(name, func(s *swarm.ServiceSpec) {
			s.TaskTemplate.ContainerSpec.Image = image
			s.Labels = map[string]string{"shoal.update": interval, "shoal.update.mode": mode}
			maps.DeleteFunc(s.Labels, func(_, value string) bool { return value == "" })
			if job {
				s.Mode.GlobalJob = &swarm.GlobalJob{}
			}
		}))
	}
	if _, body := create("old", "web", "1h", "", false); !strings.Contains(body, "protocol version 5") {
		t.Errorf("a cluster with an older manager responded with %s", body)
	}
	c.upgrade()
	for i, tt := range []struct {
		image, interval, mode string
		job                   bool
		want                  string
	}{
		{"web", " 1H ", "", false, `"ID"`},
		{"registry.test:5000/web:1" + digest, "1d", "Notify", true, `"ID"`},
		{"web" + digest, "false", "", true, `"ID"`},
		{"registry.test:5000/web" + digest, "1h", "", false, "has no tag"},
		{digest[1:], "1h", "", false, "has no tag"},
		{"web", "1h", "", true, "would run this job again"},
		{"web", "1s", "", false, "from 5s to 7d"},
		{"web", "notify", "", false, "shoal.update.mode=notify"},
		{"web", "", "notify", false, "without an interval"},
	} {
		_, body := create(fmt.Sprint("web", i), tt.image, tt.interval, tt.mode, tt.job)
		if !strings.Contains(body, tt.want) {
			t.Errorf("%+v: got %s", tt, body)
		}
	}
}
