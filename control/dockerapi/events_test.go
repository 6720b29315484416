package dockerapi

import (
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/store"
)

func TestServiceEventNamesTheChange(t *testing.T) {
	old := &api.Service{}
	old.Spec = spec("web", replicas(1))
	old.Spec.Labels = map[string]string{"tier": "hunter2"}
	old.Spec.TaskTemplate.Resources = &swarm.ResourceRequirements{Limits: &swarm.Limit{MemoryBytes: 1024}}
	containerOf(&old.Spec).Env = []string{"A=hunter2", "B=hunter2"}
	containerOf(&old.Spec).Secrets = []*swarm.SecretReference{{SecretID: "v1", SecretName: "key"}}
	type edit = func(s *api.Service, task *swarm.TaskSpec, c *swarm.ContainerSpec)
	for _, test := range []struct {
		edit edit
		want attributes
	}{
		{func(_ *api.Service, _ *swarm.TaskSpec, c *swarm.ContainerSpec) {
			c.Env = []string{"A=hunter3", "C\n=x"}
		},
			attributes{"env.changed": "A", "env.removed": "B", "env.added": "C "}},
		{func(_ *api.Service, _ *swarm.TaskSpec, c *swarm.ContainerSpec) {
			c.Env[0], c.Env[1] = c.Env[1], c.Env[0]
		},
			attributes{"changed": "Env"}},
		{func(s *api.Service, _ *swarm.TaskSpec, c *swarm.ContainerSpec) {
			s.Spec.Labels, c.Labels = map[string]string{labelStackImage: "x"}, map[string]string{"a": "hunter2"}
		}, attributes{"labels.removed": "tier", "containerlabels.added": "a"}},
		{func(_ *api.Service, task *swarm.TaskSpec, c *swarm.ContainerSpec) {
			c.Args, task.LogDriver = []string{"hunter2"}, &swarm.Driver{Options: map[string]string{"token": "hunter2"}}
		}, attributes{"changed": "Args,LogDriver"}},
		{func(_ *api.Service, task *swarm.TaskSpec, _ *swarm.ContainerSpec) {
			task.Resources.Limits = &swarm.Limit{NanoCPUs: 5e8, Pids: 9}
		}, attributes{
			"cpulimit.new": "0.5", "memorylimit.old": "1024", "memorylimit.new": "", "changed": "Resources.Limits.Pids",
		}},
		{func(s *api.Service, task *swarm.TaskSpec, _ *swarm.ContainerSpec) {
			publish(swarm.PortConfig{PublishedPort: 80, TargetPort: 8080, Protocol: "tcp"})(&s.Spec)
			task.Placement = &swarm.Placement{Constraints: []string{"node.role==worker"}}
		}, attributes{"ports.new": "80:8080/tcp", "constraints.new": "node.role==worker"}},
		{func(_ *api.Service, task *swarm.TaskSpec, c *swarm.ContainerSpec) {
			task.ForceUpdate, c.Secrets[0].SecretID = 1, "v2"
		}, attributes{"forced": "true", "secrets.changed": "key"}},
		{func(_ *api.Service, task *swarm.TaskSpec, c *swarm.ContainerSpec) {
			task.Placement, c.DNSConfig = &swarm.Placement{}, &swarm.DNSConfig{}
		}, attributes{}},
		{func(s *api.Service, _ *swarm.TaskSpec, _ *swarm.ContainerSpec) {
			s.PreviousSpec = &old.Spec
			s.RollBack(time.Now(), "why")
		}, attributes{"rollback": "true", "message": "why", "updatestate.new": "rollback_started"}},
	} {
		s := old.Copy()
		s.SpecVersion.Index++
		test.edit(s, &s.Spec.TaskTemplate, containerOf(&s.Spec))
		test.want["name"] = "web"
		if got := serviceAttributes(old, s); !maps.Equal(got, test.want) {
			t.Errorf("got %q, want %q", got, test.want)
		}
	}
}

func TestEventListsAreBounded(t *testing.T) {
	labels, a := map[string]string{}, attributes{}
	for i := range 1000 {
		labels[fmt.Sprint(i, strings.Repeat("é", 1000))] = ""
	}
	a.changedKeys("labels", nil, labels)
	if got := a["labels.added"]; len(got) > 2000 || !strings.HasSuffix(got, "é…,990 more") {
		t.Errorf("got %s", got)
	}
}

func TestEventsNameTheirAuthor(t *testing.T) {
	for author, want := range map[store.Author]attributes{
		"Shoal":             {"name": "", "user": "Shoal"},
		store.SystemAuthor:  {"name": "", "automatic": "true"},
		store.UnknownAuthor: {"name": ""},
	} {
		var got attributes
		batch := store.Batch{Author: author, Changes: []store.Change{{New: &api.Node{}}}}
		sendEvents(batch, func(m events.Message) { got = m.Actor.Attributes })
		if !maps.Equal(got, want) {
			t.Errorf("author %q: got %q, want %q", author, got, want)
		}
	}
}

func TestTaskFailureIsOneEvent(t *testing.T) {
	c := newManager(t)
	node := c.addNode("h2", swarm.NodeRoleWorker, swarm.NodeStateReady)
	id := c.create(spec("web", func(s *swarm.ServiceSpec) { s.Labels = map[string]string{api.LabelStack: "shop"} }))
	running := &api.Task{ServiceName: "web"}
	running.ID, running.ServiceID, running.NodeID, running.Slot = "t1", id, node.ID, 1
	running.Status.State = swarm.TaskStateRunning
	failed := running.Copy()
	failed.Status = swarm.TaskStatus{
		State: swarm.TaskStateFailed, Err: "exit 3", ContainerStatus: &swarm.ContainerStatus{ExitCode: 3},
	}
	var got []events.Message
	sendEvents(store.Batch{View: c.store.View(), Author: store.SystemAuthor, Changes: []store.Change{
		{New: running}, {Old: running, New: running}, {Old: running, New: failed}, {Old: failed, New: failed},
		{Old: failed},
	}}, func(m events.Message) { got = append(got, m) })
	want := attributes{
		"name": "web.1.t1", "service": "web", "service.id": id, "node": "h2", "node.id": node.ID, "error": "exit 3",
		"exitCode": "3", api.LabelStack: "shop",
	}
	if len(got) != 1 || got[0].Type != "task" || got[0].Action != "fail" || !maps.Equal(got[0].Actor.Attributes, want) {
		t.Fatalf("got %+v", got)
	}
	if !deployer("shop").SeesEvent(got[0]) || deployer("bank").SeesEvent(got[0]) {
		t.Error("only the deployers of the task's stack may receive the event")
	}
}
