package vxlan

import (
	"net/netip"
	"slices"
	"strconv"
	"strings"
)

// The kernel settings that the plan needs (Documentation/networking/
// ip-sysctl.rst and the bridge's netfilter settings), per kind of namespace.

const (
	forward4 = "net.ipv4.ip_forward"
	// conntrackAcct is the setting that makes connection tracking count packets and bytes of each flow.
	conntrackAcct = "net.netfilter.nf_conntrack_acct"
)

// Forwarding6 is the setting that makes a namespace forward IPv6.
const Forwarding6 = "net.ipv6.conf.all.forwarding"

// DisableIPv6Sysctl returns the setting that disables IPv6 on an interface.
func DisableIPv6Sysctl(iface string) string { return "net.ipv6.conf." + iface + ".disable_ipv6" }

// HostSysctls returns the settings of the node's own namespace that Plan compares.
func HostSysctls() []string {
	return append([]string{forward4, Forwarding6, conntrackAcct}, keysOf(append(flowTimeouts(""), bypassed("")...))...)
}

// OverlaySysctls returns the settings of an overlay namespace that Plan compares.
func OverlaySysctls() []string {
	return keysOf(overlaySysctls(Network{Balancer: &Balancer{}, FastPath: true}))
}

// bypassed returns the settings of a namespace whose connections programs may carry past its stack. Connection tracking
// then misses most segments, and must not take the next one that it sees as invalid.
func bypassed(path string) []SetSysctl {
	return []SetSysctl{{path, "net.netfilter.nf_conntrack_tcp_be_liberal", "1"}}
}

func keysOf(settings []SetSysctl) (keys []string) {
	for _, s := range settings {
		keys = append(keys, s.Key)
	}
	return keys
}

func needsForwarding(d Desired) bool {
	for _, n := range d.Networks {
		if n.Balancer != nil {
			return true
		}
	}
	return len(d.hostBridges()) > 0 || d.routesOutbound(netip.Addr.Is4)
}

// forwarding returns the settings that make the node forward packets of its tasks, and remember their flows. It enables
// IPv6 forwarding only if the node has IPv6 addresses towards tasks; see SetSysctl about router advertisements. The
// plan never disables forwarding again, since other software may need it.
func forwarding(d Desired) []SetSysctl {
	out := append([]SetSysctl{{Key: forward4, Value: "1"}}, flowTimeouts("")...)
	is6 := func(p netip.Prefix) bool { return p.Addr().Is6() }
	six := slices.ContainsFunc(d.hostBridges(), func(b Gateway) bool { return slices.ContainsFunc(b.Addrs, is6) })
	passed := slices.ContainsFunc(d.hostBridges(), func(b Gateway) bool { return b.Bypassed })
	for _, n := range d.Networks {
		passed = passed || n.Balancer != nil && n.FastPath
		six = six || n.Balancer != nil && slices.ContainsFunc(n.Balancer.HostAddrs, is6)
	}
	if passed {
		out = append(out, bypassed("")...)
	}
	if slices.ContainsFunc(d.hostBridges(), func(b Gateway) bool { return b.Counted }) {
		out = append(out, SetSysctl{Key: conntrackAcct, Value: "1"})
	}
	if six || d.routesOutbound(netip.Addr.Is6) {
		out = append(out, SetSysctl{Key: Forwarding6, Value: "1"})
	}
	return out
}

// overlaySysctls returns the settings of an overlay namespace. They are set before any link exists, so that links
// inherit the defaults. Source addresses are not checked against the routes, because clients of published ports may
// have any address. Bridged packets do not pass the namespace's netfilter rules a second time. IPv6 is enabled
// whatever the machine's default is, but without autoconfiguration and duplicate address detection, since managers
// assign the addresses.
func overlaySysctls(n Network) []SetSysctl {
	out := []SetSysctl{
		{n.Namespace, "net.bridge.bridge-nf-call-iptables", "0"},
		{n.Namespace, "net.bridge.bridge-nf-call-ip6tables", "0"},
		{n.Namespace, "net.bridge.bridge-nf-call-arptables", "0"},
		{n.Namespace, "net.ipv4.conf.all.rp_filter", "0"},
		{n.Namespace, "net.ipv4.conf.default.rp_filter", "0"},
		{n.Namespace, "net.ipv6.conf.all.disable_ipv6", "0"},
		{n.Namespace, "net.ipv6.conf.default.disable_ipv6", "0"},
		{n.Namespace, "net.ipv6.conf.default.accept_dad", "0"},
		{n.Namespace, "net.ipv6.conf.default.accept_ra", "0"},
		{n.Namespace, "net.ipv6.conf.default.autoconf", "0"},
	}
	// Links get link-local addresses only if the namespace itself is an endpoint. Otherwise the kernel would use one
	// as the source of neighbour solicitations when it forwards packets of other hosts.
	mode := "1"
	if n.Balancer != nil {
		mode = "0"
	}
	for _, links := range []string{"all", "default"} {
		out = append(out, SetSysctl{n.Namespace, "net.ipv6.conf." + links + ".addr_gen_mode", mode})
	}
	if n.Balancer != nil {
		out = append(out,
			SetSysctl{n.Namespace, forward4, "1"},
			// The VXLAN device reports a tunnel's MTU in the packet's own buffer, to which conntrack then applies the
			// packet's DNAT. That ICMP error never reaches the client, so the namespace must send its own.
			SetSysctl{n.Namespace, "net.ipv4.ip_forward_use_pmtu", "1"},
			SetSysctl{n.Namespace, Forwarding6, "1"},
			SetSysctl{n.Namespace, conntrackAcct, "1"},
		)
		out = append(out, flowTimeouts(n.Namespace)...)
	}
	if n.Balancer != nil && n.FastPath {
		out = append(out, bypassed(n.Namespace)...)
	}
	return out
}

// wireGuardSysctls returns the settings of the WireGuard namespace, which are some of OverlaySysctls. Source addresses
// are not checked against the routes, because during a key rotation packets may leave through one device and arrive
// through the other. The namespace forwards nothing.
func wireGuardSysctls(path string) []SetSysctl {
	return []SetSysctl{
		{path, "net.ipv4.conf.all.rp_filter", "0"},
		{path, "net.ipv4.conf.default.rp_filter", "0"},
		{path, forward4, "0"},
	}
}

// sandboxSysctls returns the settings of a task's namespace. They are written before the task's first interface is
// created, and not compared later, because then they belong to the task.
func sandboxSysctls(s wantedNamespace, earlyDemux bool) []SetSysctl {
	path := s.path
	out := append(flowTimeouts(path), []SetSysctl{
		{path, "net.ipv4.conf.all.rp_filter", "0"},
		{path, "net.ipv4.conf.default.rp_filter", "0"},
		{path, conntrackAcct, "1"},
		{path, "net.ipv6.conf.all.disable_ipv6", "0"},
		{path, "net.ipv6.conf.default.disable_ipv6", "0"},
		{path, "net.ipv6.conf.default.accept_dad", "0"},
		{path, "net.ipv6.conf.default.accept_ra", "0"},
		{path, "net.ipv6.conf.default.autoconf", "0"},
		// Derive link-local addresses from the hardware address, because the port's filter drops all others.
		{path, "net.ipv6.conf.default.addr_gen_mode", "0"},
	}...)
	if s.published {
		out = append(out, publishedSysctls(path)...)
	}
	if s.published && !earlyDemux {
		out = append(out, lateDemux(s)...)
	}
	return out
}

// publishedSysctls returns the settings of a task that clients of published ports reach by several nodes. Accepted
// connections and the kernel's own replies keep the mark of the incoming packet, so that replies take the route for
// that mark.
func publishedSysctls(path string) []SetSysctl {
	return []SetSysctl{
		{path, "net.ipv4.tcp_fwmark_accept", "1"},
		{path, "net.ipv4.fwmark_reflect", "1"},
		{path, "net.ipv6.fwmark_reflect", "1"},
	}
}

// lateDemux makes the namespace look sockets up only after address translation. If two clients' flows look alike until
// one is translated, an earlier lookup finds the wrong socket. It is off only where needed, since it saves each packet
// of an open connection a route lookup: in an untracked namespace, segments are translated before that.
func lateDemux(s wantedNamespace) []SetSysctl {
	out := []SetSysctl{{s.path, "net.ipv4.udp_early_demux", "0"}}
	if !s.untracked {
		out = append(out, SetSysctl{s.path, "net.ipv4.tcp_early_demux", "0"})
	}
	return out
}

// flowTimeouts returns for how long, in seconds, a namespace that translates addresses remembers a silent flow. Once
// it has forgotten the flow, an answer that still comes reaches nobody. The kernel's defaults forget TCP connections of
// which one end has closed its half after 60 s, although the other end may still be working on its answer.
func flowTimeouts(path string) []SetSysctl {
	const (
		open = "432000" // five days, the kernel's default for connections that are open in both directions
		// repeated is longer than the 120 s that TCP waits at most before it repeats a segment.
		repeated = "300"
		datagram = "300" // RFC 4787, REQ-5
	)
	const prefix = "net.netfilter.nf_conntrack_"
	return []SetSysctl{
		{path, prefix + "tcp_timeout_close_wait", open},
		{path, prefix + "tcp_timeout_fin_wait", repeated},
		{path, prefix + "tcp_timeout_last_ack", repeated},
		{path, prefix + "udp_timeout_stream", datagram},
	}
}

// isMetBy reports whether a setting with this value needs no change. Timeouts may be longer, since on the host other
// software may need that.
func (o SetSysctl) isMetBy(value string) bool {
	if !strings.Contains(o.Key, "_timeout_") {
		return value == o.Value
	}
	have, err := strconv.Atoi(value)
	want, _ := strconv.Atoi(o.Value)
	return err == nil && have >= want
}
