package dockerapi

import (
	"fmt"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

func TestTunnelSettingsAndRules(t *testing.T) {
	const set = "POST /shoal/swarm/tunnel?"
	c := newManager(t)
	c.send(admin, set+"mtu=1300", nil, "protocol version 5")
	c.upgrade()
	for query, failure := range map[string]string{
		"mtu=0": "from 1200 to 1440", "mtu=1441": "from 1200 to 1440", "subnet=": "IPv4 /17",
		"subnet=198.18.0.0/16": "IPv4 /17", "subnet=198.18.0.1/17": "IPv4 /17", "subnet=fd00::/17": "IPv4 /17",
		"subnet=127.0.0.0/17": "loopback", "subnet=10.200.0.0/17&check=true": "address pool 10.0.0.0/8",
	} {
		c.send(admin, set+query, nil, failure)
	}
	c.send(admin, set+"subnet=198.18.0.0/17", nil, "")

	home := &api.Node{Tunneled: true}
	home.ID, home.Description = "home", api.WithVersion(home.Description, api.ProtocolVersion)
	c.commit(api.Create(home))
	c.send(admin, set+"subnet=198.19.0.0/17", nil, "while the swarm has tunnel nodes")
	c.send(admin, set+"subnet=198.18.0.0/17&mtu=1300", nil, "")
	c.send(admin, set+"mtu=1250&check=true", nil, "")
	stored := c.store.View().Cluster()
	c.send(admin, fmt.Sprint("POST /swarm/update?version=", stored.Version.Index), stored.Spec, "")
	want := `{"Subnet":"198.18.0.0/17","MTU":1300,"Nodes":["` + home.ID + `"]}`
	if got := c.send(admin, "GET /shoal/swarm/tunnel", nil, ""); strings.TrimSpace(got) != want {
		t.Errorf("got %s, want %s", got, want)
	}

	c.send(admin, fmt.Sprintf("POST /nodes/%s/update?version=%d", home.ID, c.store.View().Node(home.ID).Version.Index),
		swarm.NodeSpec{Role: "manager", Availability: "active"}, "home is a tunnel node")
	port := swarm.PortConfig{Protocol: "udp", TargetPort: 1, PublishedPort: api.NodeTunnelPort}
	c.send(admin, "POST /services/create", spec("game", publish(port)), "uses 7949/udp for tunnel nodes")
}
