package trace

import (
	"net/netip"
	"testing"

	"shoal/dataplane/hostfirewall"
	"shoal/dataplane/lb"
	"shoal/dataplane/netpolicy"
)

// policyWorld is world, in which web.2 allows port 80 from web.1 and from the external clients in 10.77.0.0/29.
// web.2 also has the host-mode port 8081, and web.1 may connect to port 8080 of the nodes.
func policyWorld(watch bool) World {
	w := world()
	http := netpolicy.Ports{Protocol: lb.TCP, First: 80, Last: 80}
	external := []netpolicy.Rule{{Entry: "office", Kind: netpolicy.InPrefix, Prefix: prefix("10.77.0.0/29"),
		Ports: http}}
	filter := func(link, own string, rules ...netpolicy.Rule) netpolicy.Filter {
		return netpolicy.Filter{Interface: link, Addrs: prefixes(own), Label: "the label", Watch: watch, Rules: rules}
	}
	w.Namespaces[1].Firewall.PortMappings = append(w.Namespaces[1].Firewall.PortMappings,
		hostfirewall.PortMapping{Protocol: lb.TCP, Port: 8081, To: port("172.19.0.12:80")})
	w.Namespaces[2].Policy.Egress = new(filter("eth1", "172.19.0.11/16", netpolicy.Rule{Entry: "nodes",
		Kind: netpolicy.Resolved, Addrs: []netip.Addr{addr("10.77.0.1"), addr("10.77.0.2")},
		Ports: netpolicy.Ports{Protocol: lb.TCP, First: 8080, Last: 8081}}))
	w.Namespaces[3].Policy.Inbound = []netpolicy.Filter{
		filter("eth0", "10.0.1.12/24",
			netpolicy.Rule{Entry: "web:80", Kind: netpolicy.Listed, Addrs: []netip.Addr{addr("10.0.1.11")},
				Ports: http}),
		filter("eth1", "172.19.0.12/16", external...), filter("eth2", "10.0.0.12/24", external...),
	}
	return w
}

func TestPolicy(t *testing.T) {
	web1 := func(to string, p lb.Protocol) Packet { return from("n1", "web.1", to, p) }
	outside := func(src netip.Addr) Packet {
		return Packet{Node: "n2", FromOutside: true, Src: src, Dst: port("10.77.0.2:8081"), Protocol: lb.TCP}
	}
	for name, row := range map[string]struct {
		p    Packet
		want []string
		text string
	}{
		"allowed, by virtual IP": {web1("10.0.1.2:80", lb.TCP),
			[]string{"delivered n1/web.1 10.0.1.11:80 from 10.0.1.11",
				"delivered n2/web.2 10.0.1.12:80 from 10.0.1.11"},
			"n2/web.2: inet shoal_allow: web:80: allows 80/tcp from web.1 (10.0.1.11): the label"},
		"another protocol": {web1("10.0.1.12:80", lb.SCTP), []string{"refused n2/web.2 10.0.1.12:80 from 10.0.1.11"},
			"the label does not allow 80/sctp from web.1"},
		"ping": {web1("10.0.1.12:0", Ping), []string{"delivered n2/web.2 10.0.1.12:0 from 10.0.1.11"}, "allows ping"},
		"the task itself": {from("n2", "web.2", "10.0.1.12:80", lb.TCP),
			[]string{"delivered n2/web.2 10.0.1.12:80 from 10.0.1.12"}, ""},
		"a task through another node's published port": {web1("10.77.0.2:8081", lb.TCP),
			[]string{"delivered n2/web.2 172.19.0.12:80 from 10.77.0.1"},
			"office: allows 80/tcp from web.1 (seen as the node address 10.77.0.1 through the published port)"},
		"a task through its own node's routing mesh": {web1("10.77.0.1:8080", lb.TCP),
			[]string{"delivered n1/web.1 10.0.0.11:80 from 169.254.64.1",
				"refused n2/web.2 10.0.0.12:80 from 169.254.64.1"},
			"n1: inet shoal_allow: nodes: allows 8080/tcp to 10.77.0.1"},
		"a task through its own host-mode port": {from("n2", "web.2", "10.77.0.2:8081", lb.TCP),
			[]string{"refused n2/web.2 172.19.0.12:80 from 172.19.0.1"}, "seen as the node address 172.19.0.1"},
		"an unlisted external client": {outside(addr("10.77.0.9")),
			[]string{"refused n2/web.2 172.19.0.12:80 from 10.77.0.9"}, "does not allow 80/tcp from 10.77.0.9"},
		"any external client": {outside(netip.Addr{}),
			[]string{"refused n2/web.2 172.19.0.12:80 from invalid IP"}, "an arbitrary external client"},
		"an unlisted destination": {web1("198.51.100.7:8080", lb.TCP),
			[]string{"refused n1 198.51.100.7:8080 from 172.19.0.11"}, "does not allow 8080/tcp to 198.51.100.7"},
		"the task's node": {web1("172.19.0.1:22", lb.TCP), []string{"refused n1 172.19.0.1:22 from 172.19.0.11"},
			"does not allow 22/tcp to 172.19.0.1"},
	} {
		t.Run(name, func(t *testing.T) { check(t, policyWorld(false), row.p, row.want, []string{row.text}) })
	}
}

func TestPolicyInWatchMode(t *testing.T) {
	check(t, policyWorld(true), from("n2", "web.2", "10.77.0.2:8081", lb.TCP),
		[]string{"delivered n2/web.2 172.19.0.12:80 from 172.19.0.1"},
		[]string{"watch mode: records and accepts 80/tcp"})
	check(t, policyWorld(true), from("n1", "web.1", "198.51.100.7:443", lb.TCP),
		[]string{"left n1 198.51.100.7:443 from 10.77.0.1"}, []string{"watch mode: records and accepts 443/tcp"})
}

func TestUnknownPolicy(t *testing.T) {
	w := world()
	w.Namespaces[3].PolicyUnknown = true
	check(t, w, from("n1", "web.1", "10.0.1.12:80", lb.TCP), []string{"unknown n2/web.2 10.0.1.12:80 from 10.0.1.11"},
		[]string{"the network policy of n2/web.2 is unknown"})
}
