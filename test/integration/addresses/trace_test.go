//go:build lab

package addresses

import (
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/network"

	"shoal/control/api/labels"
	"shoal/test/framework/failover"
	"shoal/test/framework/lab"
)

// traces waits until the output of netctl trace contains all texts.
func (c *cluster) traces(args string, texts ...string) {
	c.Helper()
	c.eventually("netctl trace "+args, func() error {
		out := c.netctl(strings.Fields("trace " + args)...)
		for _, text := range texts {
			if !strings.Contains(out, text) {
				return errors.New("the output lacks " + text + ":\n" + out)
			}
		}
		return nil
	})
}

// tracesLive also requires that a real connection succeeds on the expected path.
func (c *cluster) tracesLive(from string, to any, texts ...string) {
	c.Helper()
	if addr, ok := to.(netip.Addr); ok {
		to = netip.AddrPortFrom(addr, 80)
	}
	c.traces(fmt.Sprint("--live ", from, " ", to), append(texts, "sender: connected\nas expected")...)
}

// The addresses of the services hub and late. Another machine uses the address of late.
var tracedHub, tracedLate = lab.ClientLinkAddrs(220)[0], lab.ClientLinkAddrs(222)[0]

func TestTraceFollowsServiceAddresses(t *testing.T) {
	t.Parallel()
	c := newCluster(t, "addrtrace", 164)
	for _, addr := range lab.ClientAddrs() {
		c.serveOutside(addr)
	}
	c.createLAN("macvlan")
	c.createNetwork("back", "overlay", network.IPAMConfig{Subnet: netip.MustParsePrefix("10.50.0.0/24")})
	c.must(failover.Create(c.Context(), c.lab, "out", outAddrs[:1], "node.hostname==h3"),
		failover.Create(c.Context(), c.lab, "vacant", lab.ClientLinkAddrs(211)[:1], "node.hostname==none"))
	c.run(c.lab.Router(), fmt.Sprintf("ip addr add %s/24 dev %s", tracedLate, lab.ClientLink))
	back, lan := lab.Attached("back"), lab.Attached("lan")
	for name, options := range map[string][]lab.Option{
		"db":      {lab.On("h2"), back, labeled(labels.Address, "10.50.0.53")},
		"pool":    {lab.On("h4"), back, labeled(labels.Address, "10.50.0.54"), replicas(2)},
		"hub":     {lab.On("h2"), lan, labeled(labels.Address, tracedHub.String())},
		"late":    {lab.On("h1"), lan, labeled(labels.Address, tracedLate.String())},
		"mail":    {lab.On("h4"), labeled(labels.Outbound, "h3"), lab.Published(8080, network.TCP)},
		"billing": {lab.On("h3"), labeled(labels.Outbound, "@out")},
	} {
		c.must(c.lab.Call(c.Context(), http.MethodPost, "/services/create", lab.Service(name, 1, options...), nil))
	}
	// A live trace that starts too early waits seconds for its reply.
	for name, n := range map[string]int{"db": 1, "pool": 2, "hub": 1, "mail": 1, "billing": 1} {
		c.running(name, n, nil)
	}
	c.step("static addresses", func(c *cluster) {
		c.tracesLive("pool.1", "db:80", "db resolves to [10.50.0.53]", "delivered at h2/db.1, 10.50.0.53:80")
		c.tracesLive("db.1", "pool:80", "frontend 10.50.0.54 (pool)", "of 2)", "sees 10.50.0.53 as the client")
	})
	c.step("LAN", (*cluster).tracesLAN)
	c.step("outbound gateways", (*cluster).tracesGateways)
}

func publishedAt(node int) netip.AddrPort {
	return netip.AddrPortFrom(lab.ClientLinkAddrs(node)[0], 8080)
}

func (c *cluster) tracesLAN() {
	for _, from := range []string{"h2", "db.1", "h4", "pool.1"} {
		c.tracesLive(from, tracedHub, "delivered at h2/hub.1")
	}
	c.traces(fmt.Sprintf("%s %s:80", laptopAddrs[0], tracedHub), "delivered at h2/hub.1")
	c.tracesLive("hub.1", publishedAt(2), "delivered at h4/mail.1")
	c.tracesLive("hub.1", lab.ClientAddrs()[0], "left the cluster at h2/hub.1")
	c.traces(fmt.Sprintf("h3 %s:80", tracedLate), "h1/late.1 on network lan is down")
}

func (c *cluster) tracesGateways() {
	outside := lab.ClientAddrs()
	leaves := func(from netip.Addr) string { return fmt.Sprintf(":80, from %s:", from) }
	for i, to := range outside {
		c.tracesLive("mail.1", to, " lookup 84", " in VXLAN 0 to ", leaves(lab.ClientLinkAddrs(3)[i]))
	}
	c.tracesLive("mail.1", publishedAt(4), "bypasses the outbound gateway")
	c.tracesLive("billing.1", outside[0], "this node holds the floating address out", leaves(outAddrs[0]))
	c.traces(fmt.Sprintf("--live billing.1 [%s]:80", outside[1]), "out has no IPv6 address", "\nas expected")
	c.update("mail", labeled(labels.Outbound, "@out"),
		labeled(labels.AllowTo, fmt.Sprintf("%[1]s:80, %[1]s:80/udp", outside[0])))
	c.tracesLive("mail.1", outside[0], " in VXLAN 0 to ", leaves(outAddrs[0]))
	c.update("mail", labeled(labels.Outbound, "@vacant"))
	const lost = "no node holds the floating address vacant"
	c.traces("mail.1 example.com:80", "connections of mail.1 fail: "+lost)
	c.traces(fmt.Sprintf("--live --protocol udp mail.1 %s:80", outside[0]), lost, "\nas expected")
	c.traces(fmt.Sprintf("mail.1 %s:81", outside[0]), "does not allow 81/tcp")
}
