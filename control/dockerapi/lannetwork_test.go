package dockerapi

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
)

func lanRequest(name, driver string, subnets ...string) network.CreateRequest {
	request := network.CreateRequest{Name: name, Driver: driver, Scope: "swarm", IPAM: &network.IPAM{}}
	for _, subnet := range subnets {
		request.IPAM.Config = append(request.IPAM.Config, network.IPAMConfig{Subnet: netip.MustParsePrefix(subnet)})
	}
	return request
}

const (
	lanSubnet  = `"IPAM":{"Config":[{"Subnet":"192.168.1.0/24"}]}`
	forCluster = `"Driver":"macvlan","Scope":"swarm",`
	fromConfig = `"ConfigFrom":{"Network":"conf"}`
)

func TestLANNetworkOptions(t *testing.T) {
	const ipvlan, configOnly = `"Driver":"ipvlan","Scope":"swarm",`, `"ConfigOnly":true,`
	for _, tt := range []struct{ fields, want, scope string }{
		{forCluster + lanSubnet, "has no --ip-range", "swarm"},
		{forCluster + `"IPAM":{"Config":[{"Subnet":"192.168.1.0/24","IPRange":"192.168.1.8/29"}]}`, `"Warning":""`,
			"swarm"},
		{`"Driver":"macvlan","Labels":{"` + api.LabelStack + `":"shop"},` + lanSubnet, "", "swarm"},
		{`"Driver":"macvlan","Options":{"parent":"eth0"},` + lanSubnet, "", "local"},
		{forCluster + `"EnableIPv4":false,"IPAM":{"Config":[{"Subnet":"fd00:1::/64"}]}`, "", "swarm"},
		{forCluster + `"Internal":false`, "require the subnet of your LAN", ""},
		{forCluster + `"EnableIPv6":true,` + lanSubnet, "in each IP family", ""},
		{forCluster + `"IPAM":{"Config":[{"Subnet":"fd00:1::/64"}]}`, "in each IP family", ""},
		{forCluster + `"Ingress":true,` + lanSubnet, "must use the overlay driver", ""},
		{forCluster + `"Options":{"macvlan_mode":"passthru"},` + lanSubnet, "use the mode bridge", ""},
		{forCluster + `"Options":{"ipvlan_mode":"l2"},` + lanSubnet, "of macvlan networks is not supported", ""},
		{forCluster + `"Labels":{"shoal.allow.from":"none"},` + lanSubnet, "shoal.allow.from", ""},
		{ipvlan + `"Options":{"ipvlan_mode":"l2"},` + lanSubnet, "", "swarm"},
		{ipvlan + `"Options":{"ipvlan_mode":"l3"},` + lanSubnet, "use the mode l2", ""},
		{configOnly + `"Options":{"ipvlan_mode":"l2"},` + lanSubnet, "", "local"},
		{configOnly + `"Options":{"a":"b"},` + lanSubnet, "is not supported", ""},
		{configOnly + `"Internal":true,` + lanSubnet, "holds only subnets and driver options", ""},
		{configOnly + fromConfig + "," + lanSubnet, "holds only subnets and driver options", ""},
		{forCluster + fromConfig, "does not exist", ""},
		{forCluster + fromConfig + "," + lanSubnet, "set them on the config-only network", ""},
		{forCluster + fromConfig + `,"Options":{"parent":"eth0"}`, "set them on the config-only network", ""},
	} {
		c := newPolicyManager(t)
		_, body := c.do("POST", "/networks/create", `{"Name":"lan",`+tt.fields+"}")
		created, _ := pickNetwork(c.api.networksLike("lan"), "lan", "")
		if !strings.Contains(body, tt.want) || created.Scope != tt.scope {
			t.Errorf("%s: got %s and the scope %q, want %q and %q", tt.fields, body, created.Scope, tt.want, tt.scope)
		}
	}
}

func TestConfigFromMergesTheRangesOfAllNodes(t *testing.T) {
	const subnet = "192.168.1.0/24"
	for _, tt := range []struct {
		scope string
		// own is the range on the manager, and others contains the subnet and range of each other node.
		own    string
		others [][2]string
		want   string
	}{
		{"swarm", "", nil, "[invalid Prefix]"},
		{"swarm", "", [][2]string{{subnet, "192.168.1.64/28"}, {subnet, "192.168.1.32/28"}},
			"[192.168.1.32/28 192.168.1.64/28]"},
		{"swarm", "192.168.1.32/28", [][2]string{{subnet, "192.168.1.32/27"}, {subnet, "192.168.1.48/28"}},
			"[192.168.1.32/27]"},
		{"local", "192.168.1.32/28", [][2]string{{subnet, "192.168.1.64/28"}}, "[192.168.1.32/28]"},
		{"swarm", "", [][2]string{{"192.168.2.0/24", ""}}, "different subnets on different nodes"},
	} {
		c := newPolicyManager(t)
		config := lanRequest("conf", "", subnet)
		config.ConfigOnly, config.Scope, config.Options = true, "", labelSet{api.ParentOption: "eth0"}
		config.IPAM.Config[0].IPRange, _ = netip.ParsePrefix(tt.own)
		config.IPAM.Config[0].AuxAddress = map[string]netip.Addr{"nas": netip.MustParseAddr("192.168.1.33")}
		c.expectPost("", "/networks/create", config)
		for i, other := range tt.others {
			pool := swarm.IPAMConfig{Subnet: netip.MustParsePrefix(other[0])}
			pool.Range, _ = netip.ParsePrefix(other[1])
			n := &api.Node{Number: uint32(i + 2)}
			n.ID, n.Spec.Role, n.Description = api.NewID(), swarm.NodeRoleWorker, c.self().Description
			n.LAN.Configs = []api.NetworkConfig{{Name: "conf", Subnets: []swarm.IPAMConfig{pool}}}
			c.commit(api.Create(n))
		}
		request := network.CreateRequest{Name: "lan", Driver: "macvlan", Scope: tt.scope,
			ConfigFrom: &network.ConfigReference{Network: "conf"}}
		if !strings.HasPrefix(tt.want, "[") {
			c.expectPost(tt.want, "/networks/create", request)
			continue
		}
		c.expectPost("", "/networks/create", request)
		var n network.Inspect
		body := c.get("/networks/lan", &n)
		var ranges []netip.Prefix
		for _, pool := range n.IPAM.Config {
			ranges = append(ranges, pool.IPRange)
		}
		if fmt.Sprint(ranges) != tt.want || n.Scope != tt.scope || n.ConfigFrom.Network != "conf" ||
			n.Options[api.ParentOption] != "eth0" || !strings.Contains(body, `"nas":"192.168.1.33"`) {
			t.Errorf("got %s, want the ranges %s", body, tt.want)
		}
	}
}

func TestPruneKeepsConfigOnlyNetworks(t *testing.T) {
	c := newPolicyManager(t)
	c.do("POST", "/networks/create", `{"Name":"conf","ConfigOnly":true,`+lanSubnet+"}")
	c.expectPost("", "/networks/prune", nil)
	var n network.Inspect
	if body := c.get("/networks/conf", &n); !n.ConfigOnly || n.Driver != "null" {
		t.Error(body)
	}
}

func TestServiceAddressesRequireUpgradedNodes(t *testing.T) {
	c := newManager(t)
	lan := lanRequest("lan", "macvlan", "192.168.1.0/24")
	c.expectPost("", "/networks/create", lanRequest("back", "overlay", "10.0.9.0/24"))
	static := addressed("a", staticAt("10.0.9.5"), "back")
	outbound := addressed("b", labelSet{labels.Outbound: "h1"}, "")
	for _, want := range []string{"protocol version 7 or newer", ""} {
		c.expectPost(want, "/networks/create", lan)
		c.expectPost(want, "/services/create", static)
		c.expectPost(want, "/services/create", outbound)
		c.upgrade()
	}
}

// The docker CLI resolves the networks of a service with this request.
func TestServiceOnLocalMacvlanIsToldToUseSwarmScope(t *testing.T) {
	c := newPolicyManager(t)
	c.expectPost("", "/networks/create", localNetwork("macvlan", nil))
	c.send(admin, "GET /networks/lan?scope=swarm", nil, "a network created with --scope swarm")
}

func TestPolicyCannotBeAddedToLANNetwork(t *testing.T) {
	c := newPolicyManager(t)
	c.expectPost("", "/networks/create", lanRequest("lan", "macvlan", "192.168.1.0/24"))
	c.expectPost(labels.AllowFrom, "/shoal/networks/lan/update", addLabel(labels.AllowFrom, "none"))
}
