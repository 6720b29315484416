package main

import (
	"fmt"
	"net"
	"strconv"
	"strings"
)

// Addresses of the plain hosts. Clients of the raw balancer use an address of
// their own, which servers reach through the balancer only: it translates the
// destination and nothing else, as IPVS does in the mode of that name.
const (
	clientHost, plainHost1, plainHost2, rawHost = 9, 1, 2, 21

	rawClientLAN  = "10.96.2.9"
	rawVIPLAN     = "10.96.3.1"
	rawClientLAN6 = "fd96:2::9"
	rawVIPLAN6    = "fd96:3::1"
	rawNear       = "10.99.1.2" // behind the raw balancer's host
	rawNearGate   = "10.99.1.1"

	rawClient  = "10.98.0.11"
	rawVIPNear = "10.97.9.1"
	rawVIPFar  = "10.97.9.2"

	proxyNear, proxyFar, proxySix = 8101, 8102, 8103
	rawPortNear                   = 7001
	rawPortFar                    = 7002
)

// plainNet is the plain overlay: a client and a server on the first host, a server
// on the second; a raw balancer and a proxy on the first.
var plainNet = overlay{
	name: "o", plain: true, vni: 961, subnet: "10.97.0",
	hosts: []string{"h1", "h2"}, vteps: []string{underlay(plainHost1), underlay(plainHost2)},
	members: []member{
		{name: "k1", host: 0, last: fewLast}, {name: "k2", host: 0, last: manyLast},
		{name: "k3", host: 0, last: fewHooked}, {name: "k4", host: 0, last: manyHooked},
		{name: "c1", host: 0, last: 11}, {name: "s1", host: 0, last: 21}, {name: "s2", host: 1, last: 22},
		{name: "dr", host: 0, last: 31}, {name: "px", host: 0, last: 32},
	},
}

// plain makes the hosts and the overlay that nothing balances, and beside them
// the raw balancer and HAProxy.
func (s *site) plain(ipvs bool) (proxies map[string]int) {
	s.lan()
	s.host("out", clientHost)
	s.host("h1", plainHost1)
	s.host("h2", plainHost2)
	s.host("r1", rawHost)
	s.overlay(plainNet)
	s.rawEast(ipvs)
	s.rawNorth(ipvs)
	for _, name := range []string{"h1", "h2", "s1", "s2", "b1"} {
		s.server(name, path(name))
	}
	for _, name := range []string{"out", "c1", "h1"} {
		s.client(name, path(name))
	}
	near, far := plainNet.addr(21).String(), plainNet.addr(22).String()
	return map[string]int{
		"px": s.proxy("px", near, far),
		"h1": s.proxy("h1", "127.0.0.1", underlay(plainHost2), underlay6(plainHost2)),
	}
}

// rawEast is a raw balancer between tasks.
func (s *site) rawEast(ipvs bool) {
	s.forwards("dr")
	balancer, client := plainNet.addr(31), plainNet.addr(11)
	s.ip("c1",
		fmt.Sprintf("addr add %s/32 dev eth0\nroute add 10.97.9.0/24 via %s src %s\n", rawClient, balancer, rawClient))
	for _, server := range []string{"s1", "s2"} {
		s.ip(server, fmt.Sprintf("route add %s/32 via %s\n", rawClient, balancer))
	}
	s.ip(
		"dr",
		fmt.Sprintf("route add %s/32 via %s\naddr add %s/32 dev lo\naddr add %s/32 dev lo\n", rawClient, client,
			rawVIPNear,
			rawVIPFar),
	)
	s.balance("dr", ipvs,
		front{rawVIPNear, portServer, plainNet.addr(21).String()},
		front{rawVIPFar, portServer, plainNet.addr(22).String()})
}

// rawNorth is a raw balancer on a host, for clients from outside.
func (s *site) rawNorth(ipvs bool) {
	s.forwards("r1")
	s.namespace("b1")
	s.cable("r1", "b1", rawNearGate+"/24", "b1", "eth0", rawNear+"/24")
	s.ip("b1", "route add default via "+rawNearGate+"\n")
	for _, f := range []struct {
		client, vip, flags string
		host               func(last int) string
	}{{rawClientLAN, rawVIPLAN, "", underlay}, {rawClientLAN6, rawVIPLAN6, "nodad", underlay6}} {
		gate := f.host(rawHost)
		s.ip("out", fmt.Sprintf("addr add %s dev eth0 %s\nroute add %s via %s src %[1]s\n",
			f.client, f.flags, f.vip, gate))
		s.ip("r1", fmt.Sprintf("addr add %s dev lo\nroute add %s via %s\n", f.vip, f.client, f.host(clientHost)))
		s.ip("h2", fmt.Sprintf("route add %s via %s\n", f.client, gate))
	}
	s.balance("r1", ipvs, front{rawVIPLAN, rawPortNear, rawNear}, front{rawVIPLAN, rawPortFar, underlay(plainHost2)})
	s.balance("r1", ipvs, front{rawVIPLAN6, rawPortFar, underlay6(plainHost2)})
}

// front leads an address and port to a server.
type front struct {
	addr   string
	port   int
	server string
}

// balance writes a raw balancer for TCP and UDP over one family: IPVS, or a map of nftables.
func (s *site) balance(name string, ipvs bool, fronts ...front) {
	var elements, lines string
	for _, f := range fronts {
		elements += fmt.Sprintf("%s . %d : %s . %d, ", f.addr, f.port, f.server, portServer)
		for _, protocol := range []string{"-t", "-u"} {
			lines += fmt.Sprintf("-A %s %s -s rr\n-a %[1]s %[2]s -r %s -m\n", protocol, hostPort(f.addr, f.port),
				hostPort(f.server, portServer))
		}
	}
	if ipvs {
		s.ipvs(name, lines)
		return
	}
	family, addr := "ip", "ipv4_addr"
	if strings.Contains(fronts[0].addr, ":") {
		family, addr = "ip6", "ipv6_addr"
	}
	s.nft(name, fmt.Sprintf(`table %[1]s raw_balancer {
	map fronts { type %[2]s . inet_service : %[2]s . inet_service; elements = { %[3]s } }
	chain prerouting {
		type nat hook prerouting priority dstnat;
		meta l4proto { tcp, udp } dnat to %[1]s daddr . th dport map @fronts
	}
}
`, family, addr, elements))
}

func hostPort(addr string, port int) string { return net.JoinHostPort(addr, strconv.Itoa(port)) }

// proxy runs HAProxy, as its package configures it, with a port from proxyNear on for each server, in its family.
func (s *site) proxy(name string, servers ...string) int {
	text := `defaults
	mode tcp
	timeout connect 5s
	timeout client 60s
	timeout server 60s
`
	for i, server := range servers {
		every := ""
		if strings.Contains(server, ":") {
			every = "::"
		}
		text += fmt.Sprintf("listen port%d\n\tbind %s:%d\n\tserver one %s:%d\n",
			i, every, proxyNear+i, server, portServer)
	}
	return s.keep(name, "haproxy", "-db", "-q", "-f", s.file("haproxy-"+name+".cfg", text))
}
