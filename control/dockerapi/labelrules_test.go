package dockerapi

import (
	"maps"
	"strconv"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
)

func version(o api.Object) string { return strconv.FormatUint(o.ObjectMeta().Version.Index, 10) }

func labelled(labels map[string]string) func(*swarm.ServiceSpec) {
	return func(s *swarm.ServiceSpec) { s.Labels = labels }
}

func containerLabelled(labels map[string]string) func(*swarm.ServiceSpec) {
	return func(s *swarm.ServiceSpec) { s.TaskTemplate.ContainerSpec.Labels = labels }
}

// directly makes a service publish ports with direct return.
func directly(ports ...swarm.PortConfig) func(*swarm.ServiceSpec) {
	return func(s *swarm.ServiceSpec) {
		s.Labels, s.EndpointSpec = map[string]string{labels.Return: "direct"}, &swarm.EndpointSpec{Ports: ports}
	}
}

func TestLabelRefusals(t *testing.T) {
	c := newManager(t)
	row := func(name, text string, changes ...func(*swarm.ServiceSpec)) refusal {
		return refusal{name, "POST", "/services/create", spec("x", changes...), 400, text}
	}
	worker := c.addNode("h2", swarm.NodeRoleWorker, swarm.NodeStateReady)
	unknown := map[string]string{"shoal.foo": "1"}
	_, unknownErr := labels.Parse(unknown) // lists all labels
	c.refuses([]refusal{
		row("algorithm", `label shoal.lb.algorithm: unknown algorithm "best": use one of rr, wrr, lc, wlc, sh, mh`,
			labelled(map[string]string{labels.Algorithm: "best"})),
		row("unknown", unknownErr.Error(), labelled(unknown)),
		row("on the container", "label shoal.schedule has no effect on a container: set it on the service (--label, "+
			"or deploy.labels in a stack file)", containerLabelled(map[string]string{
			"traefik.enable": "true", labels.Schedule: "@daily"})),
		row("direct return, SCTP", "label shoal.mesh.return: direct return is not supported for SCTP (port 80): "+
			"remove the label, or publish that port from another service",
			directly(swarm.PortConfig{Protocol: "sctp", TargetPort: 80})),
		row("direct return, twice", "label shoal.mesh.return: 2 published ports map to target port 80/tcp, but "+
			"direct return supports only one: remove the label, or publish that port from another service",
			directly(swarm.PortConfig{TargetPort: 80}, swarm.PortConfig{TargetPort: 80, PublishedPort: 81})),
		row("ready", `label shoal.ready: invalid value "soon": use accepts or started`,
			labelled(map[string]string{labels.Ready: "soon"})),
		row("bad address", `label shoal.publish.addr: "10.0.0" is not an IP address or an interface name`,
			labelled(map[string]string{labels.Publish: "10.0.0"})),
		row("another port", "label shoal.publish.addr.81: the service does not publish that port",
			publish(swarm.PortConfig{TargetPort: 80, PublishedPort: 8080}),
			labelled(map[string]string{labels.Publish + ".8080/tcp": "eth0", labels.Publish + ".81": "eth0"})),
		{
			"a node's weight",
			"POST",
			"/nodes/h2/update?version=" + version(worker),
			swarm.NodeSpec{Role: "worker", Availability: "active",
				Annotations: swarm.Annotations{
					Labels: map[string]string{labels.Weight: "0"},
				}},
			400,
			`label shoal.lb.weight: invalid weight "0": use a number from 1 to 65535`,
		},
	})
}

// TestLabelsOfUpdates: an update is refused for labels that it adds, not for those that the service had before the
// rules existed.
func TestLabelsOfUpdates(t *testing.T) {
	had := map[string]string{"shoal.old": "1", labels.Prefer: "remote", labels.Publish + ".81": "eth0"}
	with := func(changes map[string]string) map[string]string {
		set := maps.Clone(had)
		maps.Copy(set, changes)
		maps.DeleteFunc(set, func(_, value string) bool { return value == "gone" })
		return set
	}
	for name, row := range map[string]struct {
		labels map[string]string
		want   string
	}{
		"same":           {with(nil), ""},
		"another change": {with(map[string]string{"tier": "front", labels.Algorithm: "mh"}), ""},
		"one less":       {with(map[string]string{"shoal.old": "gone", labels.Publish + ".81": "gone"}), ""},
		"unknown added":  {with(map[string]string{"shoal.foo": "1"}), "label shoal.foo: unknown label"},
		"changed":        {with(map[string]string{"shoal.old": "2"}), "label shoal.old: unknown label"},
		"mended":         {with(map[string]string{labels.Prefer: "local"}), ""},
		"wrong again": {with(map[string]string{labels.Prefer: "far"}),
			`label shoal.lb.prefer: invalid value "far"`},
		"another port": {with(map[string]string{labels.Publish + ".82": "eth0"}),
			"label shoal.publish.addr.82: the service does not publish that port"},
	} {
		t.Run(name, func(t *testing.T) {
			c := newManager(t)
			id := c.create(spec("web"))
			s := c.store.View().Service(id).Copy()
			s.Spec.Labels = had
			s.Spec.TaskTemplate.ContainerSpec.Labels = had
			c.commit(api.Update(s))
			before := c.store.View().ServiceByName("web")
			code, body := c.do("POST", "/services/web/update?version="+version(before),
				spec("web", labelled(row.labels), containerLabelled(had)))
			if row.want == "" && code != 200 ||
				row.want != "" && (code != 400 || !strings.Contains(body, strings.ReplaceAll(row.want, `"`, `\"`))) {
				t.Errorf("%d %s, want %q", code, body, row.want)
			}
		})
	}
}

// TestAlgorithmThatNodesCannotDo: an algorithm that some node does not support is refused, with the node's name and
// the reason, unless the service has it already or the node is down.
func TestAlgorithmThatNodesCannotDo(t *testing.T) {
	c := newManager(t)
	lc := labelled(map[string]string{labels.Algorithm: "lc"})
	old := c.create(spec("old", lc)) // before any node has reported its capabilities
	unable := func(name string, state swarm.NodeState) {
		n := c.addNode(name, swarm.NodeRoleWorker, state).Copy()
		n.Capabilities = api.Capabilities{Kernel: "6.1", Balancer: "nft", Algorithms: []string{"rr", "wrr"},
			Missing: map[string]string{api.MissingAlgorithm("lc"): "nft does not count"}}
		if err := c.Propose(t.Context(), []api.Op{api.Status(n)}); err != nil {
			t.Fatal(err)
		}
	}
	unable("gone", swarm.NodeStateDown)
	c.create(spec("fine", lc))
	for _, name := range []string{"h2", "h3", "h4", "h5"} {
		unable(name, swarm.NodeStateReady)
	}
	code, body := c.do("POST", "/services/create", spec("new", lc))
	want := "some nodes do not support the algorithm \\\"lc\\\": h2, h3, h4 and 1 more (kernel 6.1): nft does not " +
		"count: load the ip_vs kernel module on those nodes and restart shoald without --balancer, or use rr, wrr, " +
		"sh or mh\""
	if code != 400 || !strings.Contains(body, want) {
		t.Errorf("created: %d %s, want %q", code, body, want)
	}
	c.create(spec("weighted", labelled(map[string]string{labels.Algorithm: "wrr"})))
	s := c.store.View().Service(old)
	if code, body := c.do("POST", "/services/old/update?version="+version(s),
		spec("old", lc, func(s *swarm.ServiceSpec) { s.TaskTemplate.ContainerSpec.Image = "other" })); code != 200 {
		t.Errorf("a service that balances so already: %d %s", code, body)
	}
	w := c.store.View().ServiceByName("weighted")
	if code, body := c.do("POST", "/services/weighted/update?version="+version(w), spec("weighted", lc)); code != 400 {
		t.Errorf("an update to it: %d %s", code, body)
	}
}

// TestGroupsOfNodes: each reason appears once, and the length of the text is bounded.
func TestGroupsOfNodes(t *testing.T) {
	for want, nodes := range map[string]map[string][]string{
		"h1: no":                 {": no": {"h1"}},
		"h1, h2, h3: no":         {": no": {"h3", "h1", "h2"}},
		"h2, h3: no; h1: never":  {": no": {"h3", "h2"}, ": never": {"h1"}},
		"a, b, c and 2 more: no": {": no": {"e", "d", "c", "b", "a"}},
		"f, g: 0; a: 1; b: 2; and 3 more for other reasons": {
			": 1": {"a"}, ": 2": {"b"}, ": 3": {"c"}, ": 4": {"d"}, ": 5": {"e"}, ": 0": {"f", "g"}},
	} {
		if got := nodesByReason(nodes); got != want {
			t.Errorf("says %q, want %q", got, want)
		}
	}
}
