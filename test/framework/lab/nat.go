package lab

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"
)

// The kinds of internet connection in Config.NAT.
const (
	// Public is a host without a router.
	Public = "public"
	// OneToOne forwards all ports to the first host of the home, as a cloud does. Other hosts use random ports.
	OneToOne = "1to1"
	// Preserving keeps the source port if it is free.
	Preserving = "preserve"
	// Random selects a new source port for each destination.
	Random = "random"
	// Double is a Preserving router behind a carrier's Random router, with 100.64.0.0/10 between them.
	Double = "double"
)

// gateway is the host number of the default gateway on the lab's subnet and in every home. The gateway on the lab's
// subnet forwards nothing, so no packet leaves the lab.
const gateway = 253

// placement is a parsed element of Config.NAT.
type placement struct {
	kind string
	// home is the index of the first host behind the router, or 0 for a public host.
	home int
	// number is the last byte of the private address.
	number int
}

// parseNAT returns the placement of each host.
func parseNAT(cfg Config) ([]placement, error) {
	if len(cfg.NAT) > cfg.Hosts || len(cfg.NAT) > 0 && (cfg.Router || cfg.Underlay6) {
		return nil, fmt.Errorf("NAT requires at most %d elements, and neither Router nor Underlay6", cfg.Hosts)
	}
	places := make([]placement, cfg.Hosts)
	for i, text := range cfg.NAT {
		if text == Public {
			continue
		}
		kind, suffix, numbered := strings.Cut(text, "@")
		p := placement{kind: kind, home: i + 1, number: i + 1}
		if numbered {
			n, err := strconv.Atoi(suffix)
			if err != nil || n < 1 || n > MaxHosts {
				return nil, fmt.Errorf("invalid NAT %q: use a number from 1 to %d after @", text, MaxHosts)
			}
			p.number = n
		}
		if n, err := strconv.Atoi(strings.TrimPrefix(kind, "h")); err == nil && n >= 1 && n <= i {
			p.kind, p.home = places[n-1].kind, places[n-1].home
		}
		if !slices.Contains([]string{OneToOne, Preserving, Random, Double}, p.kind) {
			return nil, fmt.Errorf("invalid NAT %q: use public, 1to1, preserve, random, double, "+
				"or the name of an earlier host behind NAT", text)
		}
		places[i] = p
	}
	return places, nil
}

func homeAddress(n int) netip.Addr { return netip.AddrFrom4([4]byte{192, 168, 1, byte(n)}) }

// bridge returns the name of the host's switch. All switches are in the namespace Lab.lan.
func (h Host) bridge() string { return "br" + strconv.Itoa(h.home) }

// internetPort returns the name of the port that connects the host, or its outermost router, to the lab's subnet.
func (h Host) internetPort() string {
	if h.home == 0 {
		return h.Name
	}
	return "wan" + strconv.Itoa(h.home)
}

// natRouters returns the namespaces of a host's routers, the outermost first.
func (l *Lab) natRouters(h Host) (routers []Host) {
	if h.NAT == Double {
		routers = append(routers, Host{Namespace: fmt.Sprintf("%s-cgn%d", l.cfg.Prefix, h.home)})
	}
	if h.home != 0 {
		routers = append(routers, Host{Namespace: fmt.Sprintf("%s-nat%d", l.cfg.Prefix, h.home)})
	}
	return routers
}

// homes returns the first host of each home.
func (l *Lab) homes() []Host {
	return slices.DeleteFunc(l.Hosts(), func(h Host) bool { return h.home != h.Index })
}

// nft returns the line for script that applies nftables commands in the host's namespace.
func (h Host) nft(commands string) string {
	return "nsenter --net=" + h.NamespacePath() + " nft -- " + commands
}

// internetRules rejects DNS queries to servers outside the lab, so that an image pull fails immediately.
const internetRules = `table ip lab {
	chain dns { type filter hook prerouting priority 0; iifname br0 ip daddr != %s udp dport 53 reject; }; };
	table bridge lab {
	set blocked { type ifname . ifname; };
	chain pairs { type filter hook forward priority 0; iifname . oifname @blocked drop; }; }`

// routerRules drops unsolicited packets before conntrack confirms them. Otherwise they would occupy the port that a
// host's first outgoing packet must keep.
const routerRules = `table ip lab {
	chain in { type filter hook input priority 0; iifname wan ct state != { established, related } drop; };
	chain through { type filter hook forward priority 0; ct state invalid drop; ct status dnat accept;
		iifname wan ct state new drop; };
	chain pre { type nat hook prerouting priority dstnat; %s };
	chain post { type nat hook postrouting priority srcnat; %s }; }`

// makeHomes implements Config.NAT.
func (l *Lab) makeHomes(ctx context.Context) error {
	if len(l.cfg.NAT) == 0 {
		return nil
	}
	lan := "ip -n " + l.lan()
	lines := []string{
		fmt.Sprintf("%s addr add %s/24 dev br0", lan, l.address(gateway)),
		"ip netns exec " + l.lan() + " sysctl -w net.ipv4.ip_forward=0",
		Host{Namespace: l.lan()}.nft(fmt.Sprintf(internetRules, l.subnet)),
	}
	for _, h := range l.homes() {
		routers := l.natRouters(h)
		outer, inner := routers[0], routers[len(routers)-1]
		for _, r := range routers {
			lines = append(lines, "ip netns add "+r.Namespace)
		}
		const port = "%s link add %s up master %s type veth peer name %s netns %s"
		lines = append(lines, lan+" link add "+h.bridge()+" up type bridge",
			fmt.Sprintf(port, lan, h.internetPort(), "br0", "wan", outer.Namespace),
			fmt.Sprintf(port, lan, "lan"+strconv.Itoa(h.home), h.bridge(), "lan", inner.Namespace))
		wan, via, kind := h.Public, l.address(gateway), h.NAT
		if kind == Double {
			carrier := netip.MustParseAddr("100.64.0.1")
			lines = append(lines,
				"ip -n "+outer.Namespace+" link add lan type veth peer name wan netns "+inner.Namespace)
			lines = append(lines, configureNAT(outer, Random, wan, via, carrier, carrier.Next())...)
			wan, via, kind = carrier.Next(), carrier, Preserving
		}
		lines = append(lines, configureNAT(inner, kind, wan, via, homeAddress(gateway), h.Address)...)
	}
	return script(ctx, lines...)
}

// configureNAT returns the commands that configure a router with the links wan and lan. first is the first host behind
// the router.
func configureNAT(router Host, kind string, wan, via, lan, first netip.Addr) []string {
	dnat, snat := "", "oifname wan masquerade fully-random;"
	switch kind {
	case Preserving:
		snat = "oifname wan masquerade;"
	case OneToOne:
		dnat = fmt.Sprintf("iifname wan dnat to %s;", first)
		snat = fmt.Sprintf("oifname wan ip saddr %s masquerade; %s", first, snat)
	}
	ip := "ip -n " + router.Namespace
	return append([]string{
		"ip netns exec " + router.Namespace + " sysctl -w net.ipv4.ip_forward=1",
		router.nft(fmt.Sprintf(routerRules, dnat, snat)),
		fmt.Sprintf("%s addr add %s/24 dev lan", ip, lan), ip + " link set lan up", ip + " link set wan up",
	}, assignWAN(router, wan, via)...)
}

func assignWAN(router Host, address, via netip.Addr) []string {
	ip := "ip -4 -n " + router.Namespace
	return []string{ip + " addr flush dev wan", fmt.Sprintf("%s addr add %s/24 dev wan", ip, address),
		fmt.Sprintf("%s route add default via %s", ip, via)}
}

// Renumber gives the host's home the nth address of the lab's subnet, and returns that address. The router loses its
// NAT mappings. Host.Public does not change.
func (l *Lab) Renumber(ctx context.Context, h Host, n int) (netip.Addr, error) {
	if h.home == 0 || n < 1 || n >= gateway {
		return netip.Addr{}, fmt.Errorf("renumber %s: use a host behind NAT and a number below %d", h.Name, gateway)
	}
	return l.address(n), script(ctx, assignWAN(l.natRouters(h)[0], l.address(n), l.address(gateway))...)
}

// Offline disconnects a public host, or a host's whole home, from the lab's subnet. All links keep their carrier.
func (l *Lab) Offline(ctx context.Context, h Host) error {
	return script(ctx, fmt.Sprintf("ip -n %s link set %s nomaster", l.lan(), l.subnetPort(h)))
}

// Online reverts Offline.
func (l *Lab) Online(ctx context.Context, h Host) error {
	return script(ctx, fmt.Sprintf("ip -n %s link set %s master br0", l.lan(), l.subnetPort(h)))
}

// Block drops all packets between two hosts of one home, or else between their internet connections. It requires
// Config.NAT.
func (l *Lab) Block(ctx context.Context, a, b Host) error { return l.changeBlocked(ctx, "add", a, b) }

// Unblock reverts Block.
func (l *Lab) Unblock(ctx context.Context, a, b Host) error {
	return l.changeBlocked(ctx, "delete", a, b)
}

func (l *Lab) changeBlocked(ctx context.Context, verb string, a, b Host) error {
	x, y := l.subnetPort(a), l.subnetPort(b)
	if x == y {
		x, y = a.Name, b.Name
	}
	return script(ctx, Host{Namespace: l.lan()}.nft(
		fmt.Sprintf("%s element bridge lab blocked { %q . %q, %q . %q }", verb, x, y, y, x)))
}
