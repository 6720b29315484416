//go:build lab

package parity

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// The counters of the observers.
const clients, nodes = "clients", "nodes"

// setting is a change of the host, or of the tasks on it.
type setting struct {
	name, apply, undo string
	inTasks           bool
	// known is set for a setting that has revealed a fault. Every run includes it.
	known bool
	// after is the age of the open connections, and delay the additional time until the daemon reads the setting.
	after, delay time.Duration
	// sees names the observers whose packets the setting changes in a way that the clients do not notice.
	sees []string
	// staysFast is set if the setting is no reason to leave the fast path.
	staysFast bool
	// onlyNew is set if the results of open connections may differ.
	onlyNew bool
	// works selects the flows that must work on both datapaths. It may be nil.
	works func(flow) bool
}

func all(flow) bool { return true }

func on(paths ...string) func(flow) bool {
	return func(f flow) bool { return slices.Contains(paths, f.path) }
}

func settings() []setting {
	out := slices.Concat([]setting{{name: "none", known: true, staysFast: true, works: all}},
		iptablesSettings(), nftablesSettings(), trafficControlSettings(), routingSettings(), conntrackSettings(),
		taskSettings(), gatewaySettings())
	for i, s := range out {
		// The conntrack entries that eBPF creates have no counters, so these rules never match their connections.
		if strings.Contains(s.name, "connbytes") || strings.Contains(s.name, "ct packets") {
			out[i].onlyNew = true
		}
	}
	return out
}

// place is a chain, with a condition that spares the cluster's control traffic.
type place struct{ name, table, chain, only, nftHook, nftOnly, sees string }

var (
	forward = place{"forward", "mangle", "FORWARD", "", "forward priority 0", "", clients}
	places  = []place{
		forward,
		{"forward-new", "mangle", "FORWARD", "-m conntrack --ctstate NEW", "forward priority 0", "ct state new", ""},
		{"forward-reply", "mangle", "FORWARD", "-m conntrack --ctdir REPLY", "forward priority 0",
			"ct direction reply", ""},
		{"raw", "raw", "PREROUTING", "-i eth1", "prerouting priority -300", "iifname eth1", clients},
		{"prerouting", "mangle", "PREROUTING", "-i eth1", "prerouting priority -150", "iifname eth1", clients},
		{"postrouting", "mangle", "POSTROUTING", "-o eth1", "postrouting priority 0", "oifname eth1", clients},
		{"vxlan-prerouting", "mangle", "PREROUTING", "-p udp --dport 4789", "prerouting priority -150",
			"udp dport 4789", nodes},
		{"vxlan-input", "mangle", "INPUT", "-p udp --dport 4789", "input priority 0", "udp dport 4789", nodes},
		{"vxlan-output", "mangle", "OUTPUT", "-p udp --dport 4789", "output priority 0", "udp dport 4789", nodes},
		{"vxlan-postrouting", "mangle", "POSTROUTING", "-p udp --dport 4789", "postrouting priority 0",
			"udp dport 4789", nodes},
	}
)

// neighborDiscovery must pass, or else a setting's effect would depend on the neighbor caches.
const neighborDiscovery = "ip6tables-%[1]s -t %[2]s -A %[3]s -p icmpv6 -j ACCEPT"

// iptables returns a setting for both families. A rule that starts with 4 or 6 applies to that family alone.
func iptables(name, backend string, at place, rule string) setting {
	s := setting{name: "iptables-" + backend + "/" + at.name + "/" + name,
		apply: fmt.Sprintf(neighborDiscovery, backend, at.table, at.chain)}
	for _, family := range []string{"4", "6"} {
		program := map[string]string{"4": "iptables-", "6": "ip6tables-"}[family] + backend + " -t " + at.table
		s.undo += program + " -F; "
		if text := strings.TrimPrefix(rule, family+" "); !strings.ContainsAny(text[:1], "46") {
			s.apply += fmt.Sprintf("; %s -A %s %s %s", program, at.chain, at.only, text)
		}
	}
	if backend == "legacy" { // the kernel does not announce these rules
		s.delay = 12 * time.Second
	}
	return s
}

// matches contains each match of iptables for forwarded TCP and UDP, in a form that selects the test's packets. A rate
// is far above the test's rate, so that the result does not depend on timing.
var matches = []string{
	"addrtype --src-type UNICAST", "bpf --bytecode '1,6 0 0 1'", "comment --comment text",
	"cluster --cluster-total-nodes 1 --cluster-local-node 1 --cluster-hash-seed 1",
	"connbytes --connbytes 3: --connbytes-dir both --connbytes-mode packets", "connlabel ! --label 3",
	"connlimit --connlimit-upto 10000", "connmark --mark 0", "conntrack --ctstate DNAT",
	"conntrack --ctstatus ASSURED", "conntrack --ctexpire 1:1000000", "conntrack --ctorigdstport 8001:8003",
	"cpu ! --cpu 4000", "devgroup --src-group 0", "dscp --dscp 0", "ecn --ecn-ip-ect 0",
	"hashlimit --hashlimit-name h --hashlimit-upto 10000/s --hashlimit-burst 10000", "helper ! --helper ftp",
	"6 hl --hl-gt 5", "4 ttl --ttl-gt 5", "4 iprange --src-range 10.96.81.0-10.96.81.9", "length --length 90:2000",
	"limit --limit 10000/s --limit-burst 10000", "mac ! --mac-source 02:00:00:00:00:01", "mark --mark 0",
	"multiport -p tcp --dports 80,7000,8001", "multiport -p udp --ports 7000,8002", "physdev ! --physdev-is-in",
	"pkttype --pkt-type unicast", "policy --dir in --pol none", "quota --quota 1000000000", "4 realm --realm 0",
	"recent --set", "state --state ESTABLISHED", "statistic --mode random --probability 1",
	"string --algo bm --string HTTP", "tcp -p tcp --tcp-flags PSH PSH", "tcp -p tcp --syn", "tcp -p tcp --tcp-option 8",
	"tcpmss -p tcp --mss 1:9000", "time --datestart 2000-01-01", "tos --tos 0", "u32 --u32 0\\&0=0",
	"udp -p udp --sport 1024:65535",
}

// targets contains the targets that let a packet continue.
var targets = []string{
	"AUDIT --type accept", "CHECKSUM --checksum-fill", "CLASSIFY --set-class 1:1", "CONNMARK --set-mark 1",
	"DSCP --set-dscp 8", "6 HL --hl-set 40", "4 TTL --ttl-set 40",
	"HMARK --hmark-tuple src --hmark-mod 2 --hmark-rnd 1",
	"LOG --log-level 7 -m limit --limit 1/day --limit-burst 1", "MARK --set-mark 1", "NFLOG --nflog-group 9",
	"TOS --set-tos 16",
}

// withOption puts an option after the family of a rule.
func withOption(option, rule string) (name, text string) {
	family := ""
	if strings.ContainsAny(rule[:1], "46") {
		family, rule = rule[:2], rule[2:]
	}
	module, rest, _ := strings.Cut(rule, " ")
	if protocol, more, ok := strings.Cut(strings.TrimPrefix(rest, "-p "), " "); ok && strings.HasPrefix(rest, "-p ") {
		family, rest = family+"-p "+protocol+" ", more
	}
	return strings.ReplaceAll(rule, "/", "-"), family + option + " " + module + " " + rest
}

func iptablesSettings() (out []setting) {
	for _, match := range matches {
		name, rule := withOption("-m", match)
		out = append(out, iptables(name, "nft", forward, rule+" -j DROP"),
			iptables(name, "nft", places[1], rule+" -j DROP"))
	}
	for i, target := range targets {
		name, rule := withOption("-j", target)
		s := iptables(name, "nft", forward, rule)
		if rule[0] == '-' {
			s.sees = []string{clients}
		}
		at := places[3+i%(len(places)-3)]
		if out = append(out, s); at.table == "mangle" && !strings.HasPrefix(target, "CLASSIFY") {
			out = append(out, iptables(name, "nft", at, rule))
		}
	}
	for _, at := range places {
		drop, mark := iptables("DROP", "nft", at, "-j DROP"), iptables("MARK", "nft", at, "-j MARK --set-mark 2")
		if at.sees != "" {
			mark.sees = []string{at.sees}
		}
		drop.known, mark.known = at.name == "vxlan-input" || at.name == "postrouting", at.name == "vxlan-output"
		out = append(out, drop, mark)
	}
	filter, raw := place{name: "filter", table: "filter", chain: "FORWARD"}, places[3]
	nat := place{name: "nat", table: "nat", chain: "PREROUTING", only: "-i eth1"}
	for _, backend := range []string{"nft", "legacy"} {
		limit := iptables("connlimit", backend, filter,
			"-p tcp -m conntrack --ctstate NEW -m connlimit --connlimit-above 12 -j REJECT")
		limit.known, limit.works = backend == "nft", all
		out = append(out, limit, iptables("REJECT", backend, filter, "-j REJECT"))
	}
	// These rules have the structure of ufw's.
	ufw := setting{name: "iptables-nft/ufw", known: true, staysFast: true, works: all,
		apply: `printf '%s\n' '*filter' ':not-local -' '-A not-local -m addrtype --dst-type LOCAL -j RETURN' \
			'-A not-local -m limit --limit 1/day -j LOG' '-A not-local -j DROP' '-A INPUT -i lo -j ACCEPT' \
			'-A INPUT -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT' \
			'-A INPUT -m conntrack --ctstate INVALID -j DROP' '-A INPUT -j not-local' \
			'-A INPUT -m addrtype --dst-type BROADCAST -j DROP' \
			'-A INPUT -s 10.97.0.0/16 -j ACCEPT' '-A INPUT -j DROP' COMMIT | iptables-nft-restore -n`,
		undo: "iptables-nft -F INPUT; iptables-nft -F not-local; iptables-nft -X not-local"}
	// The directions of an open connection get separate entries. Only the eBPF datapath enables tcp_be_liberal.
	zone := iptables("CT-zone", "nft", raw, "-j CT --zone 5")
	zone.onlyNew = true
	return append(out,
		iptables("rpfilter", "nft", places[4], "-m rpfilter -j DROP"),
		iptables("socket", "nft", places[4], "-m socket -j DROP"),
		iptables("NFQUEUE", "nft", forward, "-j NFQUEUE --queue-num 9"),
		iptables("TCPMSS", "nft", forward, "-p tcp --syn -j TCPMSS --set-mss 500"),
		iptables("TCPOPTSTRIP", "nft", forward, "-p tcp -j TCPOPTSTRIP --strip-options sack-permitted"),
		iptables("ECN", "nft", forward, "4 -p tcp -j ECN --ecn-tcp-remove"),
		iptables("TTL-1", "nft", places[4], "4 -j TTL --ttl-set 1"),
		iptables("TEE", "nft", places[4], "4 -j TEE --gateway 10.96.80.99"),
		iptables("TPROXY", "nft", places[4], "-p udp -j TPROXY --on-port 9"),
		iptables("NOTRACK", "nft", raw, "-j NOTRACK"), zone, ufw,
		iptables("DNAT", "nft", nat, "4 -j DNAT --to 10.96.80.99"), iptables("REDIRECT", "nft", nat, "-j REDIRECT"),
		iptables("NETMAP", "nft", nat, "4 -j NETMAP --to 10.96.79.0/24"),
		iptables("MASQUERADE", "nft", place{name: "nat", table: "nat", chain: "POSTROUTING", only: "! -o eth0"},
			"-m conntrack --ctstate DNAT -j MASQUERADE"))
}

func nftables(name string, at place, objects, rule string) setting {
	return setting{name: "nftables/" + at.name + "/" + strings.ReplaceAll(name, "/", "-"),
		undo: "nft delete table inet x",
		apply: fmt.Sprintf(`nft "table inet x { %s chain c { type filter hook %s; meta l4proto icmpv6 accept;
			%s %s; }; }"`, objects, at.nftHook, at.nftOnly, rule)}
}

func nftablesSettings() (out []setting) {
	for i, match := range []string{
		"ct count 10000", "ct packets > 2", "ct status dnat", "ct expiration > 1s", "ct original ip saddr $C4",
		"meta l4proto tcp ct reply proto-src 7000", "fib saddr type unicast", "fib saddr . iif oif exists",
		"meta iif eth1",
		"jhash ip saddr mod 1 == 0", "limit rate 10000/second burst 10000 packets", "meta length > 90",
		"meta iiftype ether", "meta time > 2000", "numgen inc mod 1 == 0", "quota until 1000 mbytes",
		"ip6 hoplimit > 5",
		"tcp flags psh", "tcp option timestamp exists", "th dport { 80, 7000, 8002 }", "@ih,0,24 0x474554",
		"ip saddr . th dport { $C4 . 8001, $C4 . 7000 }", "ip6 saddr != fd00::1", "ether saddr != 02:00:00:00:00:01",
	} {
		out = append(out, nftables(match, forward, "", match+" drop"))
		if !strings.HasPrefix(match, "ct ") {
			out = append(out, nftables(match, places[[]int{1, 3, 4, 7}[i%4]], "", match+" drop"))
		}
	}
	for _, statement := range []string{"meta mark set 1", "meta priority set 0x10001", "ct mark set 1",
		"ct label set 3",
		"log group 9", "meta nftrace set 1", "update @s { th dport }"} {
		s := nftables(statement, forward, "set s { type inet_service; flags dynamic; };", statement)
		s.sees = []string{clients}
		out = append(out, s)
	}
	const perClient = "set s { type ipv4_addr; flags dynamic; %s };"
	// A limit for all clients has no room for the concurrent connections of the outbound gateways.
	shared := fmt.Sprint("th dport != ", gatewayPorts+1, "-", gatewayPorts+2, " ")
	for _, l := range []struct{ name, objects, rule string }{
		{"ct count over", "", shared + "ct count over 20"},
		{"ct count after a statement", "", shared + "ct mark set ct mark ct count over 20"},
		{"ct count per client", fmt.Sprintf(perClient, ""), "ct state new add @s { ip saddr ct count over 12 }"},
		{"ct count of a set", fmt.Sprintf(perClient, "ct count over 12;"), "ct state new add @s { ip saddr }"},
	} {
		limit := nftables(l.name, places[1], l.objects, "meta l4proto tcp "+l.rule+" reject")
		limit.known, limit.works = l.name == "ct count per client", all
		out = append(out, limit)
	}
	ingress := nftables("drop", place{name: "ingress", nftHook: "ingress device eth1 priority 0"}, "", "drop")
	egress := setting{name: "nftables/egress/drop", undo: "nft delete table netdev x", apply: `nft "table netdev x {
		chain c { type filter hook egress device eth1 priority 0; meta l4proto { tcp, udp } drop; }; }"`}
	unknown := nftables("unknown after known", places[4], "", "numgen inc mod 1 == 0 drop")
	egress.known, unknown.known = true, true
	return slices.Concat(out, []setting{ingress, egress, unknown}, banSettings())
}

func banSettings() (out []setting) {
	const rules = "ip saddr @four drop; ip6 saddr @six drop"
	for _, ban := range []struct{ name, flags, four, six string }{
		{"empty", "", "", ""},
		{"others", "flags timeout;", "203.0.113.7 timeout 1h", "2001:db8::7"},
		{"other ranges", "flags interval;", "203.0.113.0/24, 10.96.81.2-10.96.81.99", "2001:db8::/32"},
		{"client", "", "$C4, 203.0.113.7", "$C6"},
		{"client's range", "flags interval;", "10.96.80.200-10.96.81.7", "fd00::/8"},
	} {
		sets := fmt.Sprintf("set four { type ipv4_addr; %[1]s }; set six { type ipv6_addr; %[1]s };", ban.flags)
		s := nftables("ban "+ban.name, forward, sets, rules)
		if ban.four != "" { // as fail2ban does, in a later transaction
			s.apply += fmt.Sprintf(`; sleep 0.2; nft "add element inet x four { %s }; add element inet x six { %s }"`,
				ban.four, ban.six)
		}
		if s.known = !strings.Contains(ban.name, "range"); !strings.Contains(ban.name, "client") {
			s.staysFast, s.works = true, all
		}
		out = append(out, s)
	}
	filled := nftables("ban filled by a rule", forward, "set four { type ipv4_addr; flags timeout; };",
		"ip saddr @four drop; }; chain fill { type filter hook prerouting priority -400; ip saddr $C4 tcp flags syn "+
			"add @four { ip saddr timeout 1h }")
	filled.apply += "; sleep 0.3; nsenter --net=$CLIENT timeout 0.2 bash -c \"</dev/tcp/$A4/9\" || true"
	return append(out, filled)
}

func trafficControlSettings() []setting {
	const (
		match  = "protocol ip u32 match u32 0 0"
		queue  = "root tbf rate 1gbit burst 1mb latency 50ms"
		noLink = "ip link add ifb9 type ifb; "
	)
	redirect := func(link, qdisc, parent string) setting {
		return setting{name: "tc/ifb/" + link + "/" + qdisc, works: all,
			apply: fmt.Sprintf("ip link add ifb9 up type ifb; tc qdisc add dev ifb9 %s; "+
				"tc qdisc replace dev %s %s; tc filter add dev %[2]s %[4]s prio 9000 protocol all u32 match u32 0 0 "+
				"action mirred egress redirect dev ifb9", queue, link, qdisc, parent),
			undo: fmt.Sprintf("tc filter del dev %s %s prio 9000; ip link del ifb9", link, parent)}
	}
	shaped, shapedNodes := redirect("eth1", "clsact", "ingress"), redirect("eth0", "clsact", "ingress")
	shaped.known, shaped.sees, shapedNodes.sees = true, []string{clients}, []string{nodes}
	out := []setting{shaped, shapedNodes,
		{name: "tc/egress queue", apply: "tc qdisc add dev eth1 " + queue, undo: "tc qdisc del dev eth1 root",
			works: all, staysFast: true}}
	for _, direction := range []string{"ingress", "egress"} { // a redirect to a link that is down drops the packet
		out = append(out, setting{name: "tc/drop/" + direction, known: direction == "ingress",
			apply: noLink + "tc qdisc replace dev eth1 clsact; tc filter add dev eth1 " + direction + " prio 9000 " +
				match + " action mirred egress redirect dev ifb9",
			undo: "tc filter del dev eth1 " + direction + " prio 9000; ip link del ifb9"})
	}
	for _, prefix := range []string{"shoal_gw", "sg", "sl"} { // a queue without room drops all packets
		links := "for l in $(ip -br link | grep -o '^" + prefix + "[^@ ]*'); do tc qdisc "
		out = append(out, setting{name: "tc/full queue/" + prefix,
			apply: links + "add dev $l root pfifo limit 0; done", undo: links + "del dev $l root; done"})
	}
	return out
}

// vpn is an interface that loses all packets, with a default route in its own table.
const (
	vpn = "ip link add vpn up type veth peer name vpn-peer; ip link set vpn-peer up; " +
		"ip addr add 100.64.0.1/32 dev vpn; ip addr add fd7a::1/128 dev vpn nodad; " +
		"ip route add default dev vpn table 52; ip -6 route add default dev vpn table 52; "
	noVPN = "ip link del vpn; "
)

// rule returns the commands that add or delete a routing rule in both families. The letter N stands for the family.
func rule(verb, text string) string {
	return fmt.Sprintf("ip -4 rule %[1]s %s; ip -6 rule %[1]s %[3]s; ", verb, strings.ReplaceAll(text, "N", "4"),
		strings.ReplaceAll(text, "N", "6"))
}

func routingSettings() (out []setting) {
	for _, selector := range []string{"to $CN", "from $AN", "from $CN", "iif eth1", "ipproto udp to $CN", "fwmark 9",
		"sport 8001 to $CN", "sport 7000 to $CN", "dport 8002", "uidrange 0-0 to $CN", "iif shoal_gw"} {
		text := "pref 5000 " + selector + " prohibit"
		out = append(out, setting{name: "rule/" + selector, apply: rule("add", text), undo: rule("del", text),
			known: selector == "sport 7000 to $CN"})
	}
	published := on("mesh-remote", "mesh-local", "mesh-untracked", "host-mode", "proxy", "vip")
	const replies, exitNode = "pref 5000 from $AN lookup 100", "pref 5270 lookup 52"
	const uplink = "ip route add default via $R4 table 100; ip -6 route add default via $R6 table 100; "
	return append(out,
		setting{name: "rule/second uplink", known: true, works: published,
			apply: uplink + rule("add", replies) + "sleep 3; " + rule("add", "pref 5001 to $CN unreachable"),
			undo: rule("del", "pref 5001") + rule("del", replies) +
				"ip route flush table 100; ip -6 route flush table 100"},
		// The VPN's table leads to the client and to the other node, and has a default route for everything else.
		// It follows the delayed ACKs, because a packet of an outbound connection is rejected until Shoal's repair.
		setting{name: "rule/exit node", known: true, works: all, after: 250 * time.Millisecond, delay: 3 * time.Second,
			apply: vpn + "ip route add $C4 via $R4 dev eth1 table 52; ip -6 route add $C6 via $R6 dev eth1 table 52; " +
				"for n in 10.96.80.0/24 10.97.0.0/16; do ip route add throw $n table 52; done; " +
				"ip -6 route add throw fd00:0::/32 table 52; " + rule("add", exitNode),
			undo: rule("del", exitNode) + "ip route flush table 52; ip -6 route flush table 52; " + noVPN})
}

func conntrackSettings() (out []setting) {
	for _, age := range []time.Duration{0, 2500 * time.Millisecond} { // the fast path changes after two seconds
		s := setting{name: fmt.Sprint("conntrack/flush after ", age), apply: "conntrack -F; conntrack -F -f ipv6",
			after: age, known: true, works: on("mesh-remote", "mesh-local", "mesh-untracked", "proxy", "vip")}
		out = append(out, s, setting{name: fmt.Sprint("conntrack/delete UDP after ", age), after: age, works: all,
			apply: "conntrack -D -p udp"})
	}
	for _, sysctl := range [][3]string{{"net.netfilter.nf_conntrack_tcp_loose", "0", "1"},
		{"net.netfilter.nf_conntrack_acct", "1", "0"}, {"net.ipv4.conf.eth1.rp_filter", "1", "0"}} {
		out = append(out, setting{name: "sysctl/" + sysctl[0], works: all,
			apply: "sysctl -w " + sysctl[0] + "=" + sysctl[1], undo: "sysctl -w " + sysctl[0] + "=" + sysctl[2]})
	}
	return out
}

func taskSettings() (out []setting) {
	input := place{name: "input", nftHook: "input priority 0"}
	output := place{name: "output", nftHook: "output priority 0"}
	// wg-quick gives its rules no priority, so the kernel inserts them before all others.
	const tunneled, direct = "not fwmark 52 table 52", "table main suppress_prefixlength 0"
	out = []setting{
		nftables("drop", input, "", "th dport 7000 drop"), nftables("drop", output, "", "th sport 7000 drop"),
		nftables("tracked", input, "", "ct state invalid drop"),
		{name: "tc/queue", apply: "tc qdisc add dev eth0 root pfifo limit 0", undo: "tc qdisc del dev eth0 root"},
		{name: "wg-quick", known: true, delay: 3 * time.Second,
			apply: vpn + rule("add", tunneled) + rule("add", direct),
			undo:  rule("del", direct) + rule("del", tunneled) + noVPN,
			works: func(f flow) bool { // a UDP socket without an address replies from the VPN's address
				return on("vip", "mesh-bound")(f) || f.protocol == "tcp" && strings.HasPrefix(f.path, "mesh")
			}},
	}
	for i := range out {
		out[i].name, out[i].inTasks = "task/"+out[i].name, true
	}
	return out
}
