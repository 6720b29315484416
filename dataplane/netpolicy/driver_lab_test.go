//go:build lab

package netpolicy

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"shoal/dataplane/lb"
	"shoal/dataplane/netfilter"
	"shoal/dataplane/netfilter/netfiltertest"
	"shoal/overlay/netns"
	"shoal/overlay/netns/netnstest"
)

func listed(ports Ports, peers ...netip.Addr) Rule {
	return Rule{Entry: "api", Kind: Listed, Peer: "api", Addrs: peers, Ports: ports}
}

func anyPeer(ports Ports) Rule { return Rule{Entry: "any", Kind: Any, Ports: ports} }

func resolved(pattern string) Rule { return Rule{Entry: pattern, Kind: Resolved, Peer: pattern} }

// sampleRules allows some ports for the first two remote addresses of each family, and nothing for the third.
func sampleRules() []Rule {
	return []Rule{
		listed(Ports{lb.TCP, 80, 80}, remoteAddrs[0], remoteAddrs[3]),
		listed(Ports{Protocol: lb.UDP}, remoteAddrs[0], remoteAddrs[3]),
		{Entry: "IPv4 range", Kind: InPrefix, Prefix: netip.MustParsePrefix("203.0.113.0/25"),
			Except: prefixes("203.0.113.8/29"), Ports: Ports{lb.TCP, 81, 83}},
		{Entry: "IPv6 range", Kind: InPrefix, Prefix: netip.MustParsePrefix("2001:db8:2::/120"),
			Except: prefixes("2001:db8:2::10/124"), Ports: Ports{lb.UDP, 81, 83}},
	}
}

// compareWithMatch sends a packet for each remote address, protocol and port.
func (b *testbed) compareWithMatch(f *Filter, probeFor func(netip.Addr, lb.Protocol, uint16) probe) {
	b.t.Helper()
	for _, peer := range remoteAddrs {
		b.expect(f.Watch || f.Match(peer, lb.Any, 0) != nil, probeFor(peer, lb.Any, 0))
		for _, protocol := range []lb.Protocol{lb.TCP, lb.UDP} {
			for _, port := range []uint16{80, 81, 83, 84} {
				b.expect(f.Watch || f.Match(peer, protocol, port) != nil, probeFor(peer, protocol, port))
			}
		}
	}
}

func ruleLists() [][]Rule {
	return [][]Rule{sampleRules(), {anyPeer(Ports{lb.TCP, 81, 81}), listed(Ports{}, remoteAddrs[1], remoteAddrs[4])}}
}

func TestLabInboundVerdictsEqualMatch(t *testing.T) {
	b := newTestbed(t)
	for _, rules := range ruleLists() {
		task := b.protected(rules...)
		b.apply(task)
		b.compareWithMatch(&task.Inbound[0], b.inbound)
	}
	// A task that allows no client still receives the replies to its own connections.
	b.apply(b.protected())
	b.shell(b.task, "ip neigh flush all")
	b.compareWithMatch(&Filter{Rules: []Rule{anyPeer(Ports{})}}, b.outbound)
	b.expect(true, probe{b.task, taskAddrs[0], taskAddrs[0], lb.TCP, 80, 8})
}

func TestLabEgressVerdictsEqualMatch(t *testing.T) {
	eachBridgeMode(t, func(_ *testing.T, b *testbed) {
		for _, rules := range ruleLists() {
			task := b.restricted(rules...)
			b.apply(task)
			b.compareWithMatch(task.Egress, b.outbound)
		}
		b.apply(b.restricted())
		b.shell(b.task, "ip neigh flush all")
		b.compareWithMatch(&Filter{Rules: []Rule{anyPeer(Ports{})}}, b.inbound)
		for _, addr := range hostAddrs {
			b.expect(false, b.outbound(addr, lb.TCP, 80))
			b.expect(false, b.outbound(addr, lb.UDP, 80))
		}
	})
}

func TestLabFragments(t *testing.T) {
	eachBridgeMode(t, func(_ *testing.T, b *testbed) {
		task := b.protected(anyPeer(Ports{lb.UDP, 80, 80}))
		task.Egress = b.restricted(anyPeer(Ports{lb.UDP, 81, 81})).Egress
		b.apply(task)
		for _, peer := range []netip.Addr{remoteAddrs[0], remoteAddrs[3]} {
			for _, port := range []uint16{80, 81} {
				in, out := b.inbound(peer, lb.UDP, port), b.outbound(peer, lb.UDP, port)
				in.bytes, out.bytes = 5000, 5000
				b.expect(port == 80, in)
				b.expect(port == 81, out)
			}
		}
	})
}

// zoned adds the index of an interface to a link-local address. Go caches interface names for the whole process.
func (b *testbed) zoned(addr netip.Addr, namespace, name string) netip.Addr {
	var link *net.Interface
	must(b.t, netns.Do(namespace, func() (err error) {
		link, err = net.InterfaceByName(name)
		return err
	}))
	return addr.WithZone(fmt.Sprint(link.Index))
}

func TestLabLinkLocalAddresses(t *testing.T) {
	eachBridgeMode(t, func(t *testing.T, b *testbed) {
		host := netip.MustParseAddr("fe80::1")
		out := probe{b.task, b.zoned(taskLinkLocal, b.task, "eth0"), b.zoned(host, b.task, "eth0"), lb.TCP, 80, 8}
		in := probe{b.Host, b.zoned(host, b.Host, "gw"), b.zoned(taskLinkLocal, b.Host, "gw"), lb.TCP, 80, 8}
		b.expect(true, out)
		established := b.open(in)
		task := b.protected()
		task.Egress = b.restricted().Egress
		b.apply(task)
		_, err := b.RevokeInbound(task, false)
		must(t, err)
		if err := established(); !wasClosed(err) {
			t.Errorf("the open connection to the link-local address returned %v", err)
		}
		b.expect(false, out)
		b.apply(b.protected())
		b.expect(false, in)
	})
}

func TestLabOriginalDestinationDecides(t *testing.T) {
	eachBridgeMode(t, func(_ *testing.T, b *testbed) {
		b.needNFT()
		b.shell(b.Host, `nft 'add table ip nat; add chain ip nat pre { type nat hook prerouting priority dstnat; }
			add rule ip nat pre tcp dport 8080 dnat to 203.0.113.10:80'`)
		published, direct := b.outbound(hostAddrs[0], lb.TCP, 8080), b.outbound(remoteAddrs[0], lb.TCP, 80)
		b.apply(b.restricted(listed(Ports{lb.TCP, 8080, 8080}, hostAddrs[0])))
		b.expect(true, published)
		b.expect(false, direct)
		b.apply(b.restricted(listed(Ports{lb.TCP, 80, 80}, remoteAddrs[0])))
		b.expect(false, published)
		b.expect(true, direct)
	})
}

func (b *testbed) collect(task Task) []Denial {
	b.t.Helper()
	found, err := b.Collect(task)
	must(b.t, err)
	return found
}

func TestLabCollect(t *testing.T) {
	b := newTestbed(t)
	for _, watch := range []bool{false, true} {
		allowed := listed(Ports{lb.TCP, 80, 80}, remoteAddrs[0])
		task := b.protected(allowed)
		task.Egress = b.restricted(allowed).Egress
		task.Inbound[0].Watch, task.Egress.Watch = watch, watch
		b.apply(task)
		b.expect(true, b.inbound(remoteAddrs[0], lb.TCP, 80))
		b.expect(true, b.outbound(remoteAddrs[0], lb.TCP, 80))
		for range 3 {
			b.expect(watch, b.inbound(remoteAddrs[0], lb.TCP, 81))
		}
		b.expect(watch, b.inbound(remoteAddrs[3], lb.Any, 0))
		b.expect(watch, b.outbound(remoteAddrs[4], lb.UDP, 82))
		want := []Denial{
			{TaskID: "t1", Watch: watch, Peer: remoteAddrs[0], Protocol: unix.IPPROTO_TCP, Port: 81, Count: 3},
			{TaskID: "t1", Watch: watch, Peer: remoteAddrs[3], Protocol: unix.IPPROTO_ICMPV6, Count: 1},
			{TaskID: "t1", Watch: watch, Peer: remoteAddrs[4], Protocol: unix.IPPROTO_UDP, Port: 82, Count: 1,
				Egress: true},
		}
		if got := b.collect(task); !slices.Equal(got, want) {
			t.Errorf("watch = %t: collected %+v, want %+v", watch, got, want)
		}
		if got := b.collect(task); len(got) > 0 {
			t.Errorf("watch = %t: collected again: %+v", watch, got)
		}
	}
}

func TestLabFullRecordSetChangesNoVerdict(t *testing.T) {
	b := newTestbed(t)
	conn, err := netnstest.ListenPacket(t.Context(), b.remote, "udp4", "203.0.113.10:0")
	must(t, err)
	defer conn.Close()
	for _, watch := range []bool{true, false} {
		task := b.protected(anyPeer(Ports{lb.TCP, 80, 80}))
		task.Inbound[0].Watch = watch
		b.apply(task)
		for port := range 2 * maxRecorded {
			_, err := conn.WriteTo(nil, &net.UDPAddr{IP: taskAddrs[0].AsSlice(), Port: 1000 + port})
			must(t, err)
		}
		b.expect(true, b.inbound(remoteAddrs[0], lb.TCP, 80))
		b.expect(watch, b.inbound(remoteAddrs[0], lb.TCP, 81))
		if n := len(b.collect(task)); n != maxRecorded {
			t.Errorf("watch = %t: collected %d denials, want %d", watch, n, maxRecorded)
		}
	}
}

// complete returns a policy with every kind of rule, and a name of the greatest length.
func (b *testbed) complete() Task {
	longest := resolved(strings.Repeat("a.", 125) + "com")
	longest.Ports = Ports{lb.SCTP, 10000, 20000}
	task := b.protected(append(sampleRules(), anyPeer(Ports{lb.SCTP, 9, 9}))...)
	task.Egress = b.restricted(append(sampleRules(), resolved("example.com"), longest)...).Egress
	return task
}

func TestLabSavedRuleset(t *testing.T) {
	b := newTestbed(t)
	b.needNFT()
	b.apply(b.complete())
	must(t, b.learner().Add("t1", "example.com", remoteAddrs[2:3], true))
	b.expect(false, b.outbound(remoteAddrs[1], lb.TCP, 84))
	must(t, netfiltertest.LoadListing(t.Context(), b.Host))
}

func TestLabApplyRepairsAndRemoves(t *testing.T) {
	b := newTestbed(t)
	b.needNFT()
	task, learned := b.complete(), b.outbound(remoteAddrs[2], lb.TCP, 84)
	if !b.apply(task) || b.apply(task) {
		t.Error("want new rules from the first call only")
	}
	must(t, b.learner().Add("t1", "example.com", remoteAddrs[2:3], true))
	if found := b.differences(task); len(found) > 0 {
		t.Errorf("differences after Apply: %q", found)
	}
	for _, c := range [][2]string{
		{b.Host, "flush chain inet shoal_allow to_t1"}, {b.Host, "flush map inet shoal_allow tasks"},
		{b.Host, "insert rule inet shoal_allow prerouting accept"}, {b.task, "delete table inet shoal_allow"},
	} {
		b.shell(c[0], "nft "+c[1])
		if len(b.differences(task)) == 0 {
			t.Errorf("no differences after %q", c[1])
		}
		b.apply(task)
		b.expect(true, learned)
		b.expect(false, b.outbound(remoteAddrs[1], lb.TCP, 84))
		b.expect(false, b.inbound(remoteAddrs[1], lb.TCP, 84))
	}
	b.apply(Task{ID: "t1", Namespace: b.task})
	for _, path := range []string{b.Host, b.task} {
		b.shell(path, `test -z "$(nft list tables)"`)
	}
}

// Administrators save and restore the whole ruleset, which fails if nft cannot parse one of its own lines.
func TestLabListedTablesLoadAgain(t *testing.T) {
	b := newTestbed(t)
	b.needNFT()
	task := b.complete()
	b.apply(task)
	must(t, b.learner().Add("t1", "example.com", remoteAddrs[2:3], true))
	b.expect(false, b.inbound(remoteAddrs[5], lb.TCP, 80))
	for _, path := range []string{b.Host, b.task} {
		b.shell(path, `saved=$(nft list table inet shoal_allow); echo "flush ruleset; $saved" | nft -f -`)
	}
	for range 2 {
		b.compareWithMatch(&task.Inbound[0], b.inbound)
		b.expect(true, b.outbound(remoteAddrs[2], lb.TCP, 84))
		b.expect(false, b.outbound(remoteAddrs[5], lb.TCP, 84))
		b.apply(task)
	}
	if found := b.differences(task); len(found) > 0 {
		t.Errorf("differences after the repair: %q", found)
	}
	b.collect(task)
}

func TestLabChangedAddressesAreNoNewRules(t *testing.T) {
	b := newTestbed(t)
	before, after := b.protected(listed(Ports{}, remoteAddrs[0])), b.protected(listed(Ports{}, remoteAddrs[1]))
	b.apply(before)
	if newRules, err := b.ApplyInbound(t.Context(), after, &before); newRules || err != nil {
		t.Errorf("ApplyInbound() = %t, %v", newRules, err)
	}
	b.expect(false, b.inbound(remoteAddrs[0], lb.TCP, 80))
	b.expect(true, b.inbound(remoteAddrs[1], lb.TCP, 80))
}

func TestLabReusedGatewayAddress(t *testing.T) {
	b := newTestbed(t)
	task := b.restricted(resolved("example.com"))
	b.apply(task)
	must(t, b.learner().Add("t1", "example.com", remoteAddrs, true))
	b.expect(true, b.outbound(remoteAddrs[0], lb.TCP, 80))
	task.ID = "t2"
	b.apply(task)
	b.expect(false, b.outbound(remoteAddrs[0], lb.TCP, 80))
}

func TestLabRevoke(t *testing.T) {
	for _, direction := range []string{"inbound", "egress"} {
		t.Run(direction, func(t *testing.T) {
			b := newTestbed(t)
			policy, filtered, opposite := b.protected, b.inbound, b.outbound
			revoke := func(task Task) ([]Denial, error) { return b.RevokeInbound(task, false) }
			if direction == "egress" {
				policy, filtered, opposite = b.restricted, b.outbound, b.inbound
				revoke = func(task Task) ([]Denial, error) { return b.RevokeEgress([]Task{task}) }
			}
			b.apply(policy(anyPeer(Ports{})))
			open := map[probe]func() error{}
			for _, peer := range []netip.Addr{remoteAddrs[0], remoteAddrs[3]} {
				for _, protocol := range []lb.Protocol{lb.TCP, lb.UDP} {
					for _, p := range []probe{
						filtered(peer, protocol, 81), filtered(peer, protocol, 82), opposite(peer, protocol, 83),
					} {
						open[p] = b.open(p)
					}
				}
			}
			for _, watch := range []bool{true, false} {
				task := policy(anyPeer(Ports{lb.TCP, 80, 81}), anyPeer(Ports{lb.UDP, 80, 81}))
				if task.Egress != nil {
					task.Egress.Watch = watch
				} else {
					task.Inbound[0].Watch = watch
				}
				b.apply(task)
				found, err := revoke(task)
				must(t, err)
				wrong := func(d Denial) bool { return d.Port != 82 || d.Watch != watch }
				if len(found) != 4 || slices.ContainsFunc(found, wrong) {
					t.Errorf("watch = %t: reported %+v, want the four connections to port 82", watch, found)
				}
				for p, use := range open {
					err, closed := use(), p.port == 82 && !watch
					if closed && !wasClosed(err) || !closed && err != nil {
						t.Errorf("watch = %t: %s: error %v, want closed = %t", watch, p, err, closed)
					}
				}
			}
		})
	}
}

// The removal of a TCP rule also ends the client's pings, although no conntrack entry is deleted.
func TestLabRevokeTCPOnly(t *testing.T) {
	b := newTestbed(t)
	b.apply(b.protected(anyPeer(Ports{lb.TCP, 80, 80})))
	inbound, outbound := map[probe]func() error{}, map[probe]func() error{}
	for _, peer := range []netip.Addr{remoteAddrs[0], remoteAddrs[3]} {
		for _, protocol := range []lb.Protocol{lb.TCP, lb.Any} {
			p := b.inbound(peer, protocol, 80)
			inbound[p] = b.open(p)
		}
	}
	for _, peer := range []netip.Addr{remoteAddrs[1], remoteAddrs[3]} {
		p := b.outbound(peer, lb.Any, 0)
		outbound[p] = b.open(p)
	}
	task := b.protected()
	b.apply(task)
	found, err := b.RevokeInbound(task, true)
	must(t, err)
	if len(found) != 2 {
		t.Errorf("reported %+v, want only the two TCP connections", found)
	}
	for p, use := range outbound {
		if err := use(); err != nil {
			t.Errorf("%s: the task's own ping failed: %v", p, err)
		}
	}
	for p, use := range inbound {
		if err := use(); !wasClosed(err) {
			t.Errorf("%s: error %v, want it to be closed", p, err)
		}
	}
}

func TestLabLearnBeforeRules(t *testing.T) {
	b := newTestbed(t)
	b.apply(b.restricted(anyPeer(Ports{})))
	established := b.open(b.outbound(remoteAddrs[0], lb.TCP, 80))
	_, err := b.ApplyEgress(t.Context(), nil)
	must(t, err)
	l := b.learner()
	for _, want := range [][]netip.Addr{nil, {remoteAddrs[0], remoteAddrs[3]}} { // at first, the table does not exist
		must(t, l.Add("t1", "example.com", want, false))
		if got, err := l.Addrs("t1", "example.com"); err != nil || !slices.Equal(got, want) {
			t.Fatalf("Addrs() = %v, %v, want %v", got, err, want)
		}
	}
	rule := resolved("example.com")
	for _, rule.Ports = range []Ports{{}, {lb.TCP, 80, 81}} { // a change of ports keeps the addresses
		task := b.restricted(rule, resolved("*.example.org"))
		b.apply(task)
		_, err = b.RevokeEgress([]Task{task})
		must(t, err)
		must(t, established())
		task, err = b.WithResolved(task)
		must(t, err)
		if got := task.Egress.Rules; len(got[0].Addrs) != 2 || len(got[1].Addrs) != 0 {
			t.Fatalf("resolved rules: %+v", got)
		}
		b.compareWithMatch(task.Egress, b.outbound)
	}
}

func TestLabRenewal(t *testing.T) {
	b := newTestbed(t)
	b.needNFT()
	b.apply(b.restricted(resolved("example.com")))
	set := inTable(resolvedSet(peerSet("to_t1", "example.com", netfilter.IPv4), netfilter.IPv4))
	conn, err := netfilter.Open(b.Host)
	must(t, err)
	defer conn.Close()
	l := b.learner()
	for name, renew := range map[string]func(){
		"DNS response":   func() { must(t, l.Add("t1", "example.com", remoteAddrs[:1], true)) },
		"new connection": func() { b.expect(true, b.outbound(remoteAddrs[0], lb.TCP, 80)) },
	} {
		b.shell(b.Host, fmt.Sprintf("nft 'flush set inet shoal_allow %[1]s; "+
			"add element inet shoal_allow %[1]s { 203.0.113.10 timeout 1h expires 5m }'", set.Name))
		renew()
		elements, err := conn.GetSetElements(set)
		if err != nil || len(elements) != 1 || elements[0].Expires < ResolvedLifetime/2 {
			t.Errorf("after a %s: %+v, %v", name, elements, err)
		}
	}
}

func TestLabNameWithChangingAddresses(t *testing.T) {
	b := newTestbed(t)
	task, l := b.restricted(resolved("example.com")), b.learner()
	b.apply(task)
	next, response := netip.MustParseAddr("198.18.0.0"), make([]netip.Addr, 20)
	for range 10_000 / len(response) {
		for i := range response {
			next = next.Next()
			response[i] = next
		}
		must(t, l.Add("t1", "example.com", response, true))
	}
	must(t, l.Add("t1", "example.com", remoteAddrs[:1], true))
	b.expect(true, b.outbound(remoteAddrs[0], lb.TCP, 80))
	task, err := b.WithResolved(task)
	must(t, err)
	if n := len(task.Egress.Rules[0].Addrs); n > maxResolved || task.Egress.Match(next, lb.TCP, 80) == nil {
		t.Errorf("the set has %d addresses, want at most %d including %s", n, maxResolved, next)
	}
}
