package dockerapi

import (
	"strings"
	"testing"

	"github.com/docker/go-units"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
)

// TestNodeRules: what every node would refuse is refused when the service is made, and nothing else.
func TestNodeRules(t *testing.T) {
	c := newManager(t)
	container := func(edit func(*swarm.ContainerSpec)) func(*swarm.ServiceSpec) {
		return func(s *swarm.ServiceSpec) { edit(s.TaskTemplate.ContainerSpec) }
	}
	hostname := func(text string) func(*swarm.ServiceSpec) {
		return container(func(c *swarm.ContainerSpec) { c.Hostname = text })
	}
	volume := func(name, driver string) func(*swarm.ServiceSpec) {
		return container(func(c *swarm.ContainerSpec) {
			c.Mounts = []mount.Mount{{Type: mount.TypeVolume, Source: name, Target: "/data",
				VolumeOptions: &mount.VolumeOptions{DriverConfig: &mount.Driver{Name: driver}}}}
		})
	}
	ulimit := func(name string, soft, hard int64) func(*swarm.ServiceSpec) {
		return container(func(c *swarm.ContainerSpec) {
			c.Ulimits = []*units.Ulimit{{Name: name, Soft: soft, Hard: hard}}
		})
	}
	for name, row := range map[string]struct {
		edit func(*swarm.ServiceSpec)
		want string
	}{
		"long host":     {hostname(strings.Repeat("x", 65)), "Linux allows 64"},
		"longest host":  {hostname(strings.Repeat("x", 64)), ""},
		"long template": {hostname("{{.Task.Name}}-{{.Task.ID}}-{{.Service.ID}}"), "is at least 93 bytes long"},
		// Only a node with a long name could not run these.
		"template":          {hostname("{{.Node.Hostname}}-{{.Service.Name}}-{{.Task.Slot}}"), ""},
		"volume":            {volume("data", ""), ""},
		"volume template":   {volume("data-{{.Task.Slot}}", ""), ""},
		"volume with blank": {volume("my data", "local"), `"my data" includes invalid characters`},
		"template of none":  {volume("{{.Service.Name}}/{{.Task.Slot}}", ""), "includes invalid characters"},
		"short volume":      {volume("a", ""), "volume name is too short"},
		"plugin volume":     {volume("a b", "shelf"), ""},
		"capability":        {container(func(c *swarm.ContainerSpec) { c.CapabilityAdd = []string{"FLY"} }), `"FLY"`},
		"known one":         {container(func(c *swarm.ContainerSpec) { c.CapabilityDrop = []string{"cap_chown"} }), ""},
		"directory":         {container(func(c *swarm.ContainerSpec) { c.Dir = "tmp" }), "to be an absolute path"},
		"variable":          {container(func(c *swarm.ContainerSpec) { c.Env = []string{"=x"} }), "the name is empty"},
		"unset variable":    {container(func(c *swarm.ContainerSpec) { c.Env = []string{"PATH"} }), ""},
		"ulimit":            {ulimit("nofile", 5, 9), ""},
		"unlimited":         {ulimit("core", -1, -1), ""},
		"ulimit of none":    {ulimit("files", 5, 9), "invalid ulimit type: files"},
		"soft above hard":   {ulimit("nofile", 9, 5), "9 > 5"},
	} {
		status, body := c.do("POST", "/services/create", spec(strings.ReplaceAll(name, " ", "-"), row.edit))
		body = strings.ReplaceAll(body, `\"`, `"`)
		if (status == 201) != (row.want == "") || !strings.Contains(body, row.want) {
			t.Errorf("%s: %d %s, want %q", name, status, body, row.want)
		}
	}
}

// TestNodeName: a node can have a Name in its spec. As in Docker, it is looked up by its host name all the same.
func TestNodeName(t *testing.T) {
	c := newManager(t)
	n := c.addNode("h2", swarm.NodeRoleWorker, swarm.NodeStateReady)
	next := n.Spec
	next.Name = "rack-7"
	if status, body := c.do("POST", "/nodes/h2/update?version="+version(n), next); status != 200 {
		t.Fatalf("%d %s", status, body)
	}
	var shown swarm.Node
	if c.get("/nodes/h2", &shown); shown.Spec.Name != "rack-7" || shown.Description.Hostname != "h2" {
		t.Errorf("%+v", shown)
	}
	var found []swarm.Node
	if c.get(`/nodes?filters={"name":{"h2":true}}`, &found); len(found) != 1 {
		t.Errorf("%d nodes are called h2", len(found))
	}
	if status, _ := c.do("GET", "/nodes/rack-7", nil); status != 404 {
		t.Errorf("status %d for the name of its spec", status)
	}
}

// TestOneNetworkByTwoNames: a network that is given by its name and by its id is one, with the aliases of both.
func TestOneNetworkByTwoNames(t *testing.T) {
	c := newManager(t)
	network := c.createNetwork("app")
	id := c.create(spec("web", func(s *swarm.ServiceSpec) {
		s.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{
			{Target: "app", Aliases: []string{"a", "b"}}, {Target: network, Aliases: []string{"b", "c"}}}
	}))
	got := c.store.View().Service(id).Spec.TaskTemplate.Networks
	if len(got) != 1 || got[0].Target != network || strings.Join(got[0].Aliases, "") != "abc" {
		t.Errorf("%+v", got)
	}
}

// TestHosts: a line for /etc/hosts needs an address, or a way to the node that host-gateway stands for.
func TestHosts(t *testing.T) {
	c := newManager(t)
	c.createNetwork("app")
	if code, body := c.do("POST", "/networks/create",
		network.CreateRequest{Name: "shut", Driver: "overlay", Internal: true}); code != 201 {
		t.Fatal(body)
	}
	host := func(line string) func(*swarm.ServiceSpec) {
		return func(s *swarm.ServiceSpec) { s.TaskTemplate.ContainerSpec.Hosts = []string{line} }
	}
	const gateway = "host-gateway host.docker.internal"
	row := func(text string, edit ...func(*swarm.ServiceSpec)) refusal {
		return refusal{text, "POST", "/services/create", spec("new", edit...), 400, text}
	}
	c.refuses([]refusal{
		row(`host entry "192.0.2.1" has no name: use the form NAME:ADDRESS`, host("192.0.2.1")),
		row("invalid IP address in add-host: \"nowhere\": use an IP address, or host-gateway for the task's node",
			host("nowhere far")),
		row("host host.docker.internal: the service's tasks cannot reach their node because all their networks are "+
			"internal: attach the service to a non-internal network, or remove host-gateway",
			host(gateway), attach("shut")),
		row("host host.docker.internal: the service's tasks cannot reach their node because they have no network: "+
			"attach the service to a non-internal network, or remove host-gateway", host(gateway), attach("none")),
	})
	for name, edits := range map[string][]func(*swarm.ServiceSpec){
		"six": {host("2001:db8::1 far away")}, "plain": {host(gateway)}, "both": {host(gateway), attach("app", "shut")},
		"host": {host(gateway), attach("host")},
		"port": {host(gateway), attach("shut"), publish(swarm.PortConfig{TargetPort: 80, PublishMode: "host"})},
	} {
		c.create(spec(name, edits...))
	}
}
