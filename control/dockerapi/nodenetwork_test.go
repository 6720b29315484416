package dockerapi

import (
	"fmt"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
)

func hostPort(target, published uint32) swarm.PortConfig {
	return swarm.PortConfig{TargetPort: target, PublishedPort: published, PublishMode: swarm.PortConfigPublishModeHost}
}

func TestServiceOnANetworkOfTheNodes(t *testing.T) {
	c := newManager(t)
	for i, edit := range []func(*swarm.ServiceSpec){
		attach("host"), attach("shoalhost"), attach("none"),
		func(s *swarm.ServiceSpec) { attach("host")(s); s.Mode.Global = &swarm.GlobalService{} },
		func(s *swarm.ServiceSpec) { attach("host")(s); publish(hostPort(9100, 9100))(s) },
		func(s *swarm.ServiceSpec) {
			attach("host")(s)
			s.EndpointSpec = &swarm.EndpointSpec{Mode: swarm.ResolutionModeDNSRR}
			s.TaskTemplate.ContainerSpec.Sysctls = map[string]string{"kernel.msgmax": "9000"}
		},
	} {
		id := c.create(spec(fmt.Sprintf("s%d", i), edit))
		target := c.store.View().Service(id).Spec.TaskTemplate.Networks[0].Target
		if want := api.PredefinedNetworkID("host"); target != want && i != 2 {
			t.Errorf("service %d is on %q, not on %q", i, target, want)
		}
		if n := c.store.View().Network(target); n == nil || !n.Predefined {
			t.Errorf("service %d: the state knows the network as %v", i, n)
		}
	}
	if n := len(c.store.View().Networks()); n != 3 { // with ingress
		t.Errorf("%d networks are known", n)
	}
	var listed []map[string]any
	c.get("/networks", &listed)
	for _, n := range listed {
		if n["Name"] == "host" {
			t.Errorf("listed beside the node's own, which the daemon adds: %v", n)
		}
	}
	c.refuses(
		[]refusal{
			{"create", "POST", "/networks/create", map[string]string{"Name": "host", "Driver": "overlay"}, 403,
				"host is a pre-defined network and cannot be created"},
		},
	)
}

// TestServiceMovesToTheHost moves a service to the network host by an update, and back by a rollback.
func TestServiceMovesToTheHost(t *testing.T) {
	c := newManager(t)
	c.createNetwork("app")
	id := c.create(spec("agent", attach("app")))
	for i, step := range []struct {
		query string
		spec  swarm.ServiceSpec
		host  bool
	}{{"", spec("agent", attach("host")), true}, {"&rollback=previous", spec("agent"), false},
		{"&rollback=previous", spec("agent"), true}} {
		path := fmt.Sprintf("/services/agent/update?version=%d%s", c.store.View().Service(id).Version.Index, step.query)
		if code, body := c.do("POST", path, step.spec); code != 200 {
			t.Fatalf("step %d: %d %s", i, code, body)
		}
		if on := nodeNetworkOf(&c.store.View().Service(id).Spec) == "host"; on != step.host {
			t.Errorf("step %d: on the host: %v", i, on)
		}
	}
}

// TestTwoManagersMakeTheHostKnown: another manager adds the same network first.
func TestTwoManagersMakeTheHostKnown(t *testing.T) {
	c := newManager(t)
	c.interfere = func() { c.commit(api.Create(api.PredefinedNetwork("host"))) }
	c.create(spec("agent", attach("host")))
	c.interfere = func() { c.commit(api.Create(api.PredefinedNetwork("none"))) }
	code, body := c.do("POST", "/services/create", spec("agent", attach("none")))
	if code != 409 || !strings.Contains(body, "service agent already exists") {
		t.Errorf("%d %s", code, body)
	}
}

func TestRefusalsOnANetworkOfTheNodes(t *testing.T) {
	c := newManager(t)
	c.createNetwork("app")
	agent := c.create(spec("agent", attach("host")))
	version := c.store.View().Service(agent).Version.Index
	const (
		alone = "a service on the host network cannot use other networks, because its tasks share the node's " +
			"network namespace: remove --network host, or remove "
		ingress = "port 80 cannot be published in ingress mode: the routing mesh does not support the host network. " +
			"Remove --publish, because the tasks already listen on their node, or use mode=host,published=80"
		moved = "port 80 cannot be published under a different number: the host network has no port mapping. " +
			"Remove --publish, because the tasks already listen on their node, or use published=80"
	)
	var rows []refusal
	for _, row := range []struct {
		name, text string
		edit       []func(*swarm.ServiceSpec)
	}{
		{"overlay too", alone + "app", []func(*swarm.ServiceSpec){attach("host", "app")}},
		{"overlay first", alone + "app", []func(*swarm.ServiceSpec){attach("app", "host")}},
		{"none too", alone + "none", []func(*swarm.ServiceSpec){attach("host", "none")}},
		{"ingress port", ingress,
			[]func(*swarm.ServiceSpec){attach("host"), publish(swarm.PortConfig{TargetPort: 80, PublishedPort: 80})}},
		{"another port", moved, []func(*swarm.ServiceSpec){attach("host"), publish(hostPort(80, 8080))}},
		{"any port", moved, []func(*swarm.ServiceSpec){attach("host"), publish(hostPort(80, 0))}},
		{
			"port without network",
			"port 80 cannot be published: tasks on the none network are unreachable: remove --publish or " +
				"--network none",
			[]func(*swarm.ServiceSpec){attach("none"), publish(hostPort(80, 80))}},
		{
			"sysctl",
			"sysctl net.core.somaxconn is not allowed on the host network, where it would affect the whole node: " +
				"remove --sysctl, and set it on the nodes",
			[]func(*swarm.ServiceSpec){attach("host"), func(s *swarm.ServiceSpec) {
				s.TaskTemplate.ContainerSpec.Sysctls = map[string]string{"net.core.somaxconn": "9"}
			}}},
	} {
		code := 400
		rows = append(
			rows,
			refusal{row.name + ", create", "POST", "/services/create", spec("new", row.edit...), code, row.text},
			refusal{row.name + ", update", "POST", fmt.Sprintf("/services/agent/update?version=%d", version),
				spec("agent", row.edit...), code, row.text},
		)
	}
	c.refuses(rows)
}

// TestDockerFindsTheNetworksOfTheNodes looks them up by scope, as the docker CLI does for the networks of a service.
func TestDockerFindsTheNetworksOfTheNodes(t *testing.T) {
	c := newManager(t)
	for i := range 2 { // before and after the networks are in the state
		for _, name := range []string{"host", "none", "bridge"} {
			var n network.Inspect
			c.get("/networks/"+name+"?scope=swarm&verbose=true", &n)
			if n.ID != api.PredefinedNetworkID(name) || n.Name != name || n.Scope != "swarm" {
				t.Errorf("%s: %+v", name, n)
			}
			c.get("/networks/"+n.ID+"?scope=swarm", &n)
		}
		c.create(spec(fmt.Sprintf("s%d", i), attach("host")))
	}
	missing := refusal{"another", "GET", "/networks/nope?scope=swarm", nil, 404, "network nope not found"}
	c.refuses([]refusal{missing})
	c.become(swarm.LocalNodeStateActive, false)
	missing.path, missing.text = "/networks/host?scope=swarm", "network host not found"
	c.refuses([]refusal{missing})
}

func TestWarningsOnANetworkOfTheNodes(t *testing.T) {
	s := spec("agent", attach("host"), publish(hostPort(80, 80)))
	s.TaskTemplate.Networks[0].Aliases = []string{"a"}
	s.Labels = map[string]string{labels.Publish: "eth0", labels.Publish + ".80": "eth0"}
	got := strings.Join(nodeNetworkWarnings(&s), "; ")
	want := "aliases have no effect on the network host: its tasks have no DNS records; label shoal.publish.addr has " +
		"no effect on the network host: the application chooses the addresses that it listens on; label " +
		"shoal.publish.addr.80 has no effect on the network host: the application chooses the addresses that it " +
		"listens on"
	if got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
	s.TaskTemplate.Networks[0].Target = "app"
	if got := nodeNetworkWarnings(&s); got != nil {
		t.Errorf("warned of %q", got)
	}
}
