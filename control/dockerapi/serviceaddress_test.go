package dockerapi

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/api/routes"
)

// newLANManager returns a manager with the overlay network back, the macvlan networks lan and vlan, the internal
// macvlan network closed, the ipvlan network wifi, and the floating address web. The node has an address on lan.
func newLANManager(t *testing.T) *cluster {
	c := newHTTPManager(t)
	c.api.mountAddresses(c.router)
	self := c.self().Copy()
	self.LAN.Interfaces = []api.LANInterface{{Name: "eth0", Addrs: []netip.Addr{netip.MustParseAddr("192.168.1.10")}}}
	c.commit(api.Update(self))
	c.expectPost("", "/shoal/addresses", floatingAddress("web", "192.168.1.80"))
	back, closed := lanRequest("back", "overlay", "10.0.9.0/24", "fd00:9::/64"), lanRequest("closed", "macvlan",
		"192.168.4.0/24")
	back.IPAM.Config[0].AuxAddress = map[string]netip.Addr{
		"nas": netip.MustParseAddr("10.0.9.200"), api.StaticAuxPrefix + "10.0.9.53": netip.MustParseAddr("10.0.9.53")}
	closed.Internal = true
	for _, request := range []network.CreateRequest{back, closed, lanRequest("lan", "macvlan", "192.168.1.0/24"),
		lanRequest("vlan", "macvlan", "192.168.2.0/24"), lanRequest("wifi", "ipvlan", "192.168.3.0/24")} {
		c.expectPost("", "/networks/create", request)
	}
	return c
}

func floatingAddress(name, addr string) api.AddressSpec {
	return api.AddressSpec{Name: name, Addrs: []netip.Addr{netip.MustParseAddr(addr)}}
}

// addressed returns a service with labels and a space-separated list of networks.
func addressed(name string, set labelSet, networks string, edit ...func(*swarm.ServiceSpec)) swarm.ServiceSpec {
	s := spec(name, append(edit, attach(strings.Fields(networks)...))...)
	s.Labels = labelSet{}
	if stack, _, inStack := strings.Cut(name, "_"); inStack {
		s.Labels[api.LabelStack] = stack
	}
	for label, value := range set {
		s.Labels[label] = value
	}
	return s
}

func staticAt(addrs string) labelSet { return labelSet{labels.Address: addrs} }

const testMAC = "02:00:00:00:00:53"

func TestServiceAddressRules(t *testing.T) {
	type edits = []func(*swarm.ServiceSpec)
	two := func(s *swarm.ServiceSpec) { s.Mode.Replicated = &swarm.ReplicatedService{Replicas: new(uint64(2))} }
	global := func(s *swarm.ServiceSpec) { s.Mode.Global = &swarm.GlobalService{} }
	dnsrr := func(s *swarm.ServiceSpec) { s.EndpointSpec = &swarm.EndpointSpec{Mode: swarm.ResolutionModeDNSRR} }
	mac, outbound := labelSet{labels.MACAddress: testMAC}, labelSet{labels.Outbound: "h1"}
	const oneMacvlan = "requires one replica and exactly one macvlan network"
	for name, tt := range map[string]struct {
		set      labelSet
		networks string
		edits    edits
		want     string
	}{
		"two networks":          {staticAt("10.0.9.5,fd00:9::5,192.168.1.5"), "back lan", nil, ""},
		"reserved for statics":  {staticAt("10.0.9.53"), "back", nil, ""},
		"auxiliary address":     {staticAt("10.0.9.200"), "back", nil, "is reserved in network back"},
		"gateway":               {staticAt("10.0.9.1"), "back", nil, "is reserved in network back"},
		"other network":         {staticAt("192.168.1.5"), "back", nil, "no subnet of the service's networks"},
		"prefix":                {staticAt("10.0.9.5/24"), "back", nil, "without a prefix length"},
		"two of one family":     {staticAt("10.0.9.5,10.0.9.6"), "back", nil, "only one IPv4 and one IPv6"},
		"virtual IP":            {staticAt("10.0.9.5"), "back", edits{two}, ""},
		"one task with dnsrr":   {staticAt("10.0.9.5"), "back", edits{dnsrr}, ""},
		"replicas with dnsrr":   {staticAt("10.0.9.5"), "back", edits{two, dnsrr}, "only as a virtual IP"},
		"replicas on LAN":       {nil, "lan", edits{two}, ""},
		"shared on LAN":         {staticAt("192.168.1.5"), "lan", edits{two}, "several tasks cannot share"},
		"global on LAN":         {staticAt("192.168.3.5"), "wifi", edits{global}, "on the ipvlan network wifi"},
		"node's address":        {staticAt("192.168.1.10"), "lan", nil, "already used by node h1"},
		"floating address":      {staticAt("192.168.1.80"), "lan", nil, "already used by the floating address web"},
		"allow.from on LAN":     {labelSet{labels.AllowFrom: "none"}, "lan", nil, "cannot be enforced on the macvlan"},
		"allow.to on LAN":       {labelSet{labels.AllowTo: "none"}, "wifi", nil, "cannot be enforced on the ipvlan"},
		"outbound on LAN":       {outbound, "lan", nil, "send from their own addresses"},
		"mesh port on LAN":      {nil, "lan", edits{meshPort}, ""},
		"host port on LAN":      {nil, "lan", edits{inHostMode}, "cannot publish ports in host mode"},
		"host port on internal": {nil, "closed", edits{inHostMode}, ""},
		"MAC":                   {mac, "back lan wifi", nil, ""},
		"MAC on ipvlan":         {mac, "back wifi", nil, oneMacvlan},
		"MAC on two macvlans":   {mac, "lan vlan", nil, oneMacvlan},
		"MAC with replicas":     {mac, "lan", edits{two}, oneMacvlan},
		"multicast MAC":         {labelSet{labels.MACAddress: "01:00:5e:00:00:01"}, "lan", nil, "not a unicast"},
		"node gateway":          {outbound, "back", edits{meshPort}, ""},
		"floating gateway":      {labelSet{labels.Outbound: "@web"}, "", nil, ""},
		"unknown node":          {labelSet{labels.Outbound: "web"}, "", nil, "node web not found"},
		"unknown floating":      {labelSet{labels.Outbound: "@h1"}, "", nil, "netctl address create h1"},
		"outbound on host":      {outbound, "host", nil, "use their node's routes"},
		"outbound, host port":   {outbound, "", edits{inHostMode}, "would leave through the gateway"},
	} {
		t.Run(name, func(t *testing.T) {
			c := newLANManager(t)
			c.expectPost(tt.want, "/services/create", addressed("web", tt.set, tt.networks, tt.edits...))
			if tt.want != "" {
				c.create(spec("web", tt.edits...))
			}
			c.expectUpdate(tt.want, "", addressed("web", tt.set, tt.networks, tt.edits...))
		})
	}
}

func TestAddressConflictsNameTheHolder(t *testing.T) {
	c := newLANManager(t)
	holder := labelSet{labels.Address: "10.0.9.5,192.168.1.5", labels.MACAddress: testMAC}
	c.create(addressed("dns", holder, "back lan"))
	const create = "/services/create"
	c.expectPost("10.0.9.5 on network back is already used by service dns", create,
		addressed("web", staticAt("10.0.9.5"), "back"))
	c.expectPost("on network lan is already used by service dns", create,
		addressed("web", labelSet{labels.MACAddress: testMAC}, "lan"))
	c.expectPost("", create, addressed("other", labelSet{labels.MACAddress: testMAC}, "vlan"))
	c.expectPost("already used by service dns", "/shoal/addresses", floatingAddress("new", "192.168.1.5"))

	// The allocator has given app a virtual IP, and addTask gives its task the address 10.0.9.7.
	back := c.store.View().NetworkByName("back")
	id := c.create(addressed("app", nil, "back"))
	app := c.store.View().Service(id).Copy()
	vip := netip.MustParsePrefix("10.0.9.6/24")
	app.Endpoint.VirtualIPs = []swarm.EndpointVirtualIP{{NetworkID: back.ID, Addr: vip}}
	c.commit(api.Update(app))
	task := c.addTask(app.ID, c.self().ID, 1, func(t *api.Task) {
		t.NetworksAttachments[0].Addresses = []netip.Prefix{netip.MustParsePrefix("10.0.9.7/24")}
	}).Copy()
	c.expectPost("already used by service app", create, addressed("web", staticAt("10.0.9.6"), "back"))
	c.expectPost("already used by a task of service app", create, addressed("web", staticAt("10.0.9.7"), "back"))

	// A service may request its own addresses, and another service may request an address that is being released.
	c.expectUpdate("", "", addressed("app", staticAt("10.0.9.7"), "back"))
	c.expectUpdate("", "", addressed("app", staticAt("10.0.9.8"), "back"))
	c.expectPost("", create, addressed("web", staticAt("10.0.9.6"), "back"))
	task.DesiredState = swarm.TaskStateShutdown
	c.commit(api.Update(task))
	c.expectUpdate("", "", addressed("web", staticAt("10.0.9.7"), "back"))
}

func TestDeployerAddressRules(t *testing.T) {
	c, granted := newLANManager(t), shopUser
	granted.Networks = []string{"back", "shop_lan"}
	own := lanRequest("shop_lan", "macvlan", "192.168.9.0/24")
	own.Labels = labelSet{api.LabelStack: "shop"}
	c.expectAs(granted, "with the driver macvlan", "/networks/create", own)
	c.expectPost("", "/networks/create", own)
	const create = "/services/create"
	hole := addressed("shop_hole", labelSet{labels.Address: "192.168.9.53", labels.MACAddress: testMAC}, "shop_lan")
	c.expectAs(shopUser, "use the macvlan network shop_lan: ask an admin to grant it", create, hole)
	c.expectAs(granted, "", create, hole)
	c.expectAs(granted, labels.Outbound, create, addressed("shop_mail", labelSet{labels.Outbound: "h1"}, ""))
	c.expectAs(granted, "used by service shop_hole", create, addressed("shop_b", staticAt("192.168.9.53"), "shop_lan"))

	c.create(addressed("bank_db", labelSet{labels.Address: "10.0.9.5", labels.MACAddress: "02:00:00:00:00:01"},
		"back shop_lan"))
	for _, next := range []swarm.ServiceSpec{
		addressed("shop_b", staticAt("10.0.9.5"), "back"),
		addressed("shop_b", labelSet{labels.MACAddress: "02:00:00:00:00:01"}, "shop_lan"),
	} {
		got := c.send(granted, createService, next, "already used by") +
			c.as(granted, "POST", routes.StackCheck.Path(), stackStep(t, api.KindService, next.Name, next))
		if strings.Contains(got, "bank") {
			t.Errorf("the error reveals another stack: %s", got)
		}
	}
}

func TestOutboundGatewayRequirements(t *testing.T) {
	c := newLANManager(t)
	c.create(addressed("mail", labelSet{labels.Outbound: "@web"}, ""))
	c.send(admin, "DELETE /shoal/addresses/web", nil, "in use by service mail: change its label shoal.outbound")
	c.reportMissing(api.MissingBridgeFilter, swarm.NodeStateReady)
	c.expectPost("tasks can spoof addresses on some nodes: old-kernel", "/services/create",
		addressed("web", labelSet{labels.Outbound: "h1"}, ""))
}

func TestStartFirstWarnsWithOwnAddress(t *testing.T) {
	c := newLANManager(t)
	first := func(s *swarm.ServiceSpec) { s.UpdateConfig = &swarm.UpdateConfig{Order: swarm.UpdateOrderStartFirst} }
	global := func(s *swarm.ServiceSpec) { s.Mode.Global = &swarm.GlobalService{} }
	for _, tt := range []struct {
		spec  swarm.ServiceSpec
		warns bool
	}{
		{addressed("static", staticAt("10.0.9.5"), "back", first), true},
		{addressed("moves", labelSet{labels.Move: "start-first"}, "lan"), true},
		{addressed("stops", staticAt("10.0.9.6"), "back"), false},
		{addressed("dynamic", nil, "back", first), false},
		{addressed("global", staticAt("10.0.9.7"), "back", first, global), false},
	} {
		if got := c.send(admin, createService, tt.spec, ""); strings.Contains(got, "start-first has no") != tt.warns {
			t.Errorf("%s: %s", tt.spec.Name, got)
		}
	}
}
