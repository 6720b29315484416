//go:build lab

package parity

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api/labels"
	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
)

var (
	staticAddrs = []netip.Addr{netip.MustParseAddr("10.0.9.200"), netip.MustParseAddr("fd00:9::200")}
	lanAddrs    = lab.ClientLinkAddrs(220)
)

// gatewayPorts is the base of the client's ports for outbound gateways. The gateway hN uses the Nth port after it, so
// that the router can tell the gateway of a packet whose connection fails.
const gatewayPorts = 7010

// ipam returns the subnets that contain an IPv4 and an IPv6 address. gateways may be nil.
func ipam(addrs, gateways []netip.Addr) (out network.IPAM) {
	for i, bits := range []int{24, 64} {
		out.Config = append(out.Config, network.IPAMConfig{Subnet: netip.PrefixFrom(addrs[i], bits).Masked()})
		if gateways != nil {
			out.Config[i].Gateway = gateways[i]
		}
	}
	return out
}

// addServiceAddresses adds a static address and a service on the LAN to the host with the settings. That host is also
// the sender for one outbound gateway, and the gateway for another sender.
func (c *cluster) addServiceAddresses(t *testing.T) {
	labtest.Eventually(t, time.Minute, "the nodes agree on a version", func() error {
		return c.host.Call(t.Context(), http.MethodPost, "/networks/create", map[string]any{
			"Name": "lan", "Driver": "macvlan", "Scope": "swarm", "EnableIPv6": true,
			"IPAM": ipam(lanAddrs, lab.ClientLinkAddrs(lab.RouterNumber))}, nil)
	})
	label := func(name, value string) lab.Option {
		return func(s *swarm.ServiceSpec) { s.Labels = map[string]string{name: value} }
	}
	at := func(addrs []netip.Addr) lab.Option { return label(labels.Address, fmt.Sprint(addrs[0], ",", addrs[1])) }
	c.start(t, "static", lab.On("h1"), lab.Attached("app"), at(staticAddrs))
	c.add("to-static", "remote", nil, staticAddrs, serverPort, "tcp", "udp")
	c.add("from-static", "static", staticAddrs, c.remoteVIPs(t), serverPort, "tcp", "udp")
	c.start(t, "lan", lab.On("h1"), lab.Attached("lan"), at(lanAddrs))
	c.add("lan-client", fromRouter, lab.ClientLinkAddrs(lab.RouterNumber), lanAddrs, serverPort, "tcp", "udp")
	c.add("lan-node", fromHost, nil, lanAddrs, serverPort, "tcp", "udp")
	_, err := c.onRouter(t.Context(), fmt.Sprintf(sourceObserver, gatewayPorts+1, gatewayPorts+2))
	must(t, err)
	for i, sender := range []string{"h2", "h1"} {
		gateway := c.Hosts()[i]
		name, port := "via-"+gateway.Name, uint16(gatewayPorts+gateway.Index)
		c.start(t, name, lab.On(sender), label(labels.Outbound, gateway.Name))
		c.serve(t, c.RoutedClient().NamespacePath(), port)
		c.add(name, name, lab.ClientLinkAddrs(gateway.Index), lab.ClientAddrs(), port, "tcp", "udp")
	}
}

// sourceObserver records the port and the source of every packet that the router receives for a range of ports. It
// also records other protocols from the tunnel addresses of outbound gateways, such as ICMP errors.
const sourceObserver = `table inet sources {
	set four { type inet_service . ipv4_addr; flags dynamic; }
	set six { type inet_service . ipv6_addr; flags dynamic; }
	chain p { type filter hook prerouting priority -500;
		ip saddr 248.0.0.0/8 add @four { th dport . ip saddr }
		ip6 saddr fd53:686f:616c:4::/64 add @six { th dport . ip6 saddr }
		meta l4proto { tcp, udp } th dport %[1]d-%[2]d add @four { th dport . ip saddr }
		meta l4proto { tcp, udp } th dport %[1]d-%[2]d add @six { th dport . ip6 saddr }; }; }`

var observedSource = regexp.MustCompile(`\d+ \. [0-9a-f.:]+`)

func (c *cluster) onRouter(ctx context.Context, commands string) (string, error) {
	out, err := c.Router().Command(ctx, "nft", commands).CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("nft %s: %w: %s", commands, err, out)
	}
	return string(out), nil
}

// checkOutbound expects exactly the gateways' addresses in the packets since the previous call.
func (c *cluster) checkOutbound(ctx context.Context) error {
	out, err := c.onRouter(ctx, "list table inet sources")
	_, flushErr := c.onRouter(ctx, "flush set inet sources four; flush set inet sources six")
	var want []string
	for n := 1; n <= 2; n++ {
		for _, addr := range lab.ClientLinkAddrs(n) {
			want = append(want, fmt.Sprint(gatewayPorts+n, " . ", addr))
		}
	}
	got := observedSource.FindAllString(out, -1)
	slices.Sort(got)
	slices.Sort(want)
	if err == nil && !slices.Equal(got, want) {
		err = fmt.Errorf("the outbound packets of %s have the ports and sources %q, want %q", c.host.Namespace, got,
			want)
	}
	return errors.Join(err, flushErr)
}

// checkSource returns an error if a connection's first request has arrived from the wrong address.
func (c *cluster) checkSource(f flow, conn *connection) error {
	from, arrived := c.arrived.Load(conn.first)
	if arrived && f.source.IsValid() && netip.MustParseAddrPort(from.(string)).Addr() != f.source {
		return fmt.Errorf("the server sees %s instead of %s", from, f.source)
	}
	return nil
}

// gatewaySettings contains the settings that compete with the routing rules and the NAT of outbound gateways.
func gatewaySettings() []setting {
	const mainFirst, strict = "pref 1 lookup main", "sysctl -w net.ipv4.conf.all.rp_filter="
	const policy = "iptables-nft -P FORWARD %[1]s; ip6tables-nft -P FORWARD %[1]s"
	untracked := func(name, only string) setting {
		at := place{name: name, table: "raw", chain: "PREROUTING", only: only}
		return iptables("NOTRACK", "nft", at, "-j NOTRACK")
	}
	return []setting{
		{name: "rule/main table first", known: true, apply: rule("add", mainFirst), undo: rule("del", mainFirst)},
		{name: "sysctl/net.ipv4.conf.all.rp_filter", works: all, apply: strict + "1", undo: strict + "0"},
		// Both dockerd and ufw set this policy.
		{name: "iptables-nft/forward policy", works: all, delay: 3 * time.Second,
			apply: fmt.Sprintf(policy, "DROP"), undo: fmt.Sprintf(policy, "ACCEPT")},
		untracked("raw-tasks", "-i shoal_gw"), untracked("raw-shoal", "-i shoal+"),
		{name: "nftables/nat/early masquerade", undo: "nft delete table inet x", apply: `nft "table inet x {
			chain c { type nat hook postrouting priority 50; oifname eth1 masquerade; }; }"`},
	}
}
