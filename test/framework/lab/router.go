package lab

import (
	"context"
	"fmt"
	"net/netip"
	"path/filepath"
)

// ClientLink is the name of the interface that connects a host, or the router, to the client-facing switch.
const ClientLink = "eth1"

// RouterNumber is the router's number for ClientLinkAddrs.
const RouterNumber = 254

// The third bytes of the subnets on both sides of the router. The machine itself has no route to these subnets, so all
// labs can use the same addresses.
const hostSide, clientSide = 80, 81

func routedAddrs(side, n byte) []netip.Addr {
	return []netip.Addr{
		netip.AddrFrom4([4]byte{10, 96, side, n}),
		netip.AddrFrom16([16]byte{0: 0xfd, 4: 10, 5: 96, 6: side, 15: n}),
	}
}

// ClientLinkAddrs returns the nth IPv4 and IPv6 address of the client-facing link. Host N has the Nth addresses. The
// numbers between MaxHosts and RouterNumber are unused.
func ClientLinkAddrs(n int) []netip.Addr { return routedAddrs(hostSide, byte(n)) }

// ClientAddrs returns the IPv4 and the IPv6 address of the client behind the router.
func ClientAddrs() []netip.Addr { return routedAddrs(clientSide, 1) }

// Router returns the namespace between the hosts and the client. Only Command and NamespacePath apply to it.
func (l *Lab) Router() Host { return Host{Name: "router", Namespace: l.cfg.Prefix + "-router"} }

// RoutedClient returns the namespace behind the router. Only Command and NamespacePath apply to it.
func (l *Lab) RoutedClient() Host { return Host{Name: "client", Namespace: l.cfg.Prefix + "-client"} }

// NamespacePath returns the path of the host's network namespace.
func (h Host) NamespacePath() string { return filepath.Join(netnsDir, h.Namespace) }

func (l *Lab) clientSwitch() string { return l.cfg.Prefix + "-switch" }

// makeRouter implements Config.Router. The router's neighbor cache keeps the kernel's default settings.
func (l *Lab) makeRouter(ctx context.Context) error {
	if !l.cfg.Router {
		return nil
	}
	sw, router, client := l.clientSwitch(), l.Router(), l.RoutedClient()
	lines := []string{
		"ip netns add " + sw, "ip netns add " + router.Namespace, "ip netns add " + client.Namespace,
		"ip -n " + sw + " link add br0 up type bridge",
		fmt.Sprintf("ip -n %s link add eth0 type veth peer name eth0 netns %s", router.Namespace, client.Namespace),
		"nsenter --net=" + router.NamespacePath() + " sysctl -w net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1",
	}
	for _, h := range append(l.Hosts(), router) {
		lines = append(lines, fmt.Sprintf("ip -n %s link add %s up master br0 type veth peer name %s netns %s", sw,
			h.Name, ClientLink, h.Namespace))
	}
	lines = append(lines, configureLink(router, ClientLink, hostSide, RouterNumber)...)
	lines = append(lines, configureLink(router, "eth0", clientSide, RouterNumber)...)
	lines = append(lines, configureLink(client, "eth0", clientSide, 1)...)
	for _, h := range l.Hosts() {
		lines = append(lines, configureLink(h, ClientLink, hostSide, byte(h.Index))...)
	}
	return script(ctx, lines...)
}

// configureLink returns the commands that assign the nth addresses on one side of the router, and add the routes to the
// other side.
func configureLink(h Host, link string, side, n byte) []string {
	ip := "ip -n " + h.Namespace
	own := routedAddrs(side, n)
	lines := []string{
		fmt.Sprintf("%s addr add %s/24 dev %s", ip, own[0], link),
		fmt.Sprintf("%s addr add %s/64 dev %s nodad", ip, own[1], link),
		fmt.Sprintf("%s link set %s up", ip, link),
	}
	if n == RouterNumber {
		return lines
	}
	other := routedAddrs(hostSide+clientSide-side, 0)
	for i, gateway := range routedAddrs(side, RouterNumber) {
		family := ip + []string{" -4", " -6"}[i]
		// The eBPF datapath serves the links that have a default route. Other destinations stay unreachable, as in a
		// lab without a router, so that an image pull fails immediately.
		lines = append(lines, family+" route replace unreachable default metric 1",
			fmt.Sprintf("%s route replace default via %s metric 2", family, gateway),
			fmt.Sprintf("%s route replace %s/%d via %s", family, other[i], []int{24, 64}[i], gateway))
	}
	return lines
}

// resetClientLink removes the addresses that processes have added to a host's client-facing link, as a reboot does.
func (l *Lab) resetClientLink(ctx context.Context, h Host) error {
	if !l.cfg.Router {
		return nil
	}
	flush := fmt.Sprintf("ip -n %s addr flush dev %s scope global", h.Namespace, ClientLink)
	return script(ctx, append([]string{flush}, configureLink(h, ClientLink, hostSide, byte(h.Index))...)...)
}

// PartitionClientLink separates a host from the router and from the client-facing links of the other hosts. The host's
// interface keeps its carrier, and the link between the hosts keeps working.
func (l *Lab) PartitionClientLink(ctx context.Context, h Host) error {
	return script(ctx, fmt.Sprintf("ip -n %s link set %s nomaster", l.clientSwitch(), h.Name))
}

// HealClientLink reverts PartitionClientLink.
func (l *Lab) HealClientLink(ctx context.Context, h Host) error {
	return script(ctx, fmt.Sprintf("ip -n %s link set %s master br0", l.clientSwitch(), h.Name))
}
