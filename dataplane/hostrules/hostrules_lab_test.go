//go:build lab

package hostrules_test

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"shoal/dataplane/hostrules"
	"shoal/dataplane/netfilter/netfiltertest"
	"shoal/dataplane/ruleset"
	"shoal/overlay/netns"
	"shoal/test/framework/need"
)

// bed is a host that forwards between the outside and a task:
//
//	outer 10.7.0.9 --- 10.7.0.1 up0 host gw 172.30.0.1 --- 172.30.0.2 task
type bed struct {
	*testing.T
	outer, host, task string
}

func newBed(t *testing.T) bed {
	t.Helper()
	b := bed{T: t}
	for name, at := range map[string]*string{"outer": &b.outer, "host": &b.host, "task": &b.task} {
		*at = filepath.Join("/run/netns", fmt.Sprintf("hostrules-%d-%s", os.Getpid(), name))
		if err := netns.Create(*at); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			if err := netns.Delete(*at); err != nil {
				t.Error(err)
			}
		})
	}
	b.run(b.host, `ip link add up0 type veth peer name up0 netns `+filepath.Base(b.outer)+`
		ip link add gw type veth peer name eth0 netns `+filepath.Base(b.task)+`
		ip addr add 10.7.0.1/24 dev up0; ip addr add 172.30.0.1/24 dev gw
		ip link set lo up; ip link set up0 up; ip link set gw up
		echo 1 >/proc/sys/net/ipv4/ip_forward`)
	b.run(b.outer, "ip addr add 10.7.0.9/24 dev up0; ip link set up0 up; ip route add default via 10.7.0.1")
	b.run(b.task, "ip addr add 172.30.0.2/24 dev eth0; ip link set eth0 up; ip route add default via 172.30.0.1")
	for _, ns := range []string{b.outer, b.task} {
		for _, port := range []string{"80", "81"} {
			l, err := netns.Listen(t.Context(), ns, "tcp", "0.0.0.0:"+port)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { l.Close() }) // the kernel accepts connections without the program
		}
	}
	return b
}

// run runs a script in a namespace and returns what it prints.
func (b bed) run(ns, script string) string {
	b.Helper()
	var out []byte
	err := netns.Do(ns, func() (err error) {
		out, err = exec.Command("sh", "-ec", script).CombinedOutput()
		return err
	})
	if err != nil {
		b.Fatalf("%s: %v: %s", script, err, out)
	}
	return string(out)
}

// reaches reports whether a connection from the namespace is accepted.
func (b bed) reaches(from, to string) bool {
	ctx, cancel := context.WithTimeout(context.Background(), 300*time.Millisecond)
	defer cancel()
	c, err := netns.Dial(ctx, from, "tcp", to)
	if err == nil {
		c.Close()
	}
	return err == nil
}

// ways compares which of the ways in and out are open.
func (b bed) ways(when string, in, out bool) {
	b.Helper()
	if got := b.reaches(b.outer, net.JoinHostPort("172.30.0.2", "80")); got != in {
		b.Errorf("%s: the way in is open: %v", when, got)
	}
	if got := b.reaches(b.task, net.JoinHostPort("10.7.0.9", "80")); got != out {
		b.Errorf("%s: the way out is open: %v", when, got)
	}
}

func (b bed) apply(links ...string) []ruleset.Chain {
	b.Helper()
	chains, err := hostrules.New(b.host).Apply(b.Context(), ruleset.Allowed{Links: links})
	if err != nil {
		b.Fatal(err)
	}
	return chains
}

// firewall is another program's way to drop by default.
type firewall struct {
	name, feature string
	// drop makes the rules, deny adds a rule that denies port 81 inwards, and reload makes all of them again.
	drop, deny, reload string
	list               string
}

// ufwChains makes the chains for forwarded packets as ufw 0.36 does.
const ufwChains = `cat <<'END' | %s -n
*filter
:ufw-before-forward - [0:0]
:ufw-user-forward - [0:0]
:ufw-after-forward - [0:0]
:ufw-after-logging-forward - [0:0]
:ufw-reject-forward - [0:0]
:ufw-track-forward - [0:0]
-A FORWARD -j ufw-before-forward
-A FORWARD -j ufw-after-forward
-A FORWARD -j ufw-after-logging-forward
-A FORWARD -j ufw-reject-forward
-A FORWARD -j ufw-track-forward
-A ufw-before-forward -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
-A ufw-before-forward -j ufw-user-forward
-A ufw-after-logging-forward -m limit --limit 3/min --limit-burst 10 -j LOG --log-prefix "[UFW BLOCK] "
COMMIT
END
`

// firewalldChains makes the chains for forwarded packets as firewalld 1.3 does, with all links in the zone "public".
const firewalldChains = `nft -f - <<END
table inet firewalld
delete table inet firewalld
table inet firewalld {
	chain filter_FORWARD_POLICIES_pre { }
	chain filter_FWD_public_deny { }
	chain filter_FWD_public_allow { }
	chain filter_FORWARD_POLICIES_post { }
	chain filter_FWD_public {
		jump filter_FORWARD_POLICIES_pre
		jump filter_FWD_public_deny
		jump filter_FWD_public_allow
		jump filter_FORWARD_POLICIES_post
		reject with icmpx admin-prohibited
	}
	chain filter_FORWARD_ZONES { goto filter_FWD_public; }
	chain filter_FORWARD {
		type filter hook forward priority filter + 10; policy accept;
		ct state { established, related } accept
		ct status dnat accept
		iifname "lo" accept
		ct state invalid drop
		ip6 daddr { ::/96, 2002::/24 } reject with icmpv6 addr-unreachable
		jump filter_FORWARD_ZONES
		reject with icmpx admin-prohibited
	}
}
END
`

var firewalls = []firewall{
	{name: "iptables-nft", feature: "iptables-nft", drop: "iptables-nft -P FORWARD DROP",
		deny:   "iptables-nft -I FORWARD -p tcp --dport 81 -j DROP",
		reload: "iptables-nft -F; iptables-nft -X", list: "iptables-nft -S"},
	{name: "iptables-legacy", feature: "iptables-legacy", drop: "iptables-legacy -P FORWARD DROP",
		deny:   "iptables-legacy -I FORWARD -p tcp -m multiport --dports 22,81:85 -j DROP",
		reload: "iptables-legacy -F; iptables-legacy -X", list: "iptables-legacy -S"},
	{name: "ufw", feature: "iptables-nft",
		drop: "iptables-nft -P FORWARD DROP\n" + fmt.Sprintf(ufwChains, "iptables-nft-restore"),
		deny: "iptables-nft -A ufw-user-forward -p tcp -m multiport --dports 22:25,81 -j DROP",
		// It takes its jumps away and appends them again, behind Shoal's.
		reload: `iptables-nft -S FORWARD | sed -n 's/^-A \(.*ufw.*\)/iptables-nft -D \1/p' | sh -e
			` + fmt.Sprintf(ufwChains, "iptables-nft-restore"), list: "iptables-nft -S"},
	{name: "firewalld", feature: "nft", drop: firewalldChains, reload: firewalldChains,
		deny: "nft add rule inet firewalld filter_FWD_public_deny tcp dport 81 drop", list: "nft -s list ruleset"},
	{name: "nft", feature: "nft", drop: `nft -f - <<END
table inet filter {
	chain forward {
		type filter hook forward priority filter; policy drop;
		ct state vmap { established : accept, related : accept, invalid : drop }
	}
}
END`, deny: "nft insert rule inet filter forward tcp dport 81 drop", reload: "nft flush chain inet filter forward",
		list: "nft -s list ruleset"},
}

// missing returns why a program cannot work in the namespace.
func (b bed) missing(feature string) error {
	command := feature + " -S"
	if feature == "nft" {
		command = "nft list ruleset"
	}
	return netns.Do(b.host, func() error {
		out, err := exec.Command("sh", "-c", command).CombinedOutput()
		if err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})
}

// TestLabDefaults: packets over the links pass a firewall that drops by default, also after it made its rules again;
// what it denies stays denied, and at the end its rules are as they were.
func TestLabDefaults(t *testing.T) {
	for _, f := range firewalls {
		t.Run(f.name, func(t *testing.T) {
			b := newBed(t)
			need.Feature(t, f.feature, b.missing(f.feature))
			b.ways("without a firewall", true, true)
			b.run(b.host, f.drop)
			b.ways("with the firewall", false, false)
			b.apply("gw", "other")
			b.ways("with our rules", true, true)
			if listed := b.run(b.host, f.list); !strings.Contains(listed, ruleset.OwnChain) {
				t.Errorf("the program does not show our rules:\n%s", listed)
			}
			if strings.HasPrefix(f.list, "nft ") {
				if err := netfiltertest.LoadListing(t.Context(), b.host); err != nil {
					t.Error(err)
				}
			}
			b.run(b.host, f.deny)
			b.denies("a rule of the user")
			b.apply("gw", "other")
			b.denies("a rule of the user, applied again")
			b.run(b.host, f.reload)
			b.apply("gw", "other")
			b.ways("after a reload", true, true)
			b.run(b.host, f.deny)
			b.apply("gw", "other")
			b.denies("a rule of the user after a reload")
			b.apply()
			b.ways("taken back", false, false)
			if left := b.run(b.host, f.list); strings.Contains(left, ruleset.OwnChain) {
				t.Errorf("left:\n%s", left)
			}
		})
	}
}

// denies checks that port 81 is closed inwards, and that the rule is named.
func (b bed) denies(when string) {
	b.Helper()
	b.ways(when, true, true)
	if b.reaches(b.outer, "172.30.0.2:81") {
		b.Errorf("%s does not win", when)
	}
	chains, err := hostrules.New(b.host).Read(b.Context())
	if err != nil {
		b.Fatal(err)
	}
	stop, dropped := ruleset.Drops(chains, ruleset.Forward, ruleset.Packet{
		ruleset.Family: {ruleset.IPv4}, ruleset.InLink: ruleset.Link("up0"), ruleset.OutLink: ruleset.Link("gw"),
		ruleset.Protocol: {6}, ruleset.DestPort: ruleset.Port(81), ruleset.State: ruleset.Bits(ruleset.StateNew)})
	if !dropped || !regexp.MustCompile(`dport .*\b81\b.* drop`).MatchString(stop.String()) {
		b.Errorf("%s is not named: %v %v", when, dropped, stop)
	}
}

// TestLabConnections: of rules that ask who connected to what, the model says what the kernel does.
func TestLabConnections(t *testing.T) {
	packet := ruleset.Packet{ruleset.Family: {ruleset.IPv4}, ruleset.Protocol: {6},
		ruleset.State: ruleset.Bits(ruleset.StateNew), ruleset.Client: {10, 7, 0, 9},
		ruleset.EntryAddr: {172, 30, 0, 2}, ruleset.EntryPort: ruleset.Port(80)}
	const iptables = "%[1]s -F; %[1]s -A FORWARD -p tcp -m conntrack %[2]s -j DROP"
	matches := map[string]bool{"--ctorigdstport 80": true, "--ctorigdstport 81:90": false,
		"! --ctorigsrc 10.7.0.0/23": false, "--ctstate NEW --ctorigdst 172.30.0.2 ! --ctorigdstport 81": true}
	for _, row := range []struct {
		program, command string
		drops            map[string]bool // by condition
	}{
		{"nft", "%s 'flush ruleset; table inet x { chain c { type filter hook forward priority 0; %s drop; }; }'",
			map[string]bool{"ct original ip saddr 10.7.0.9": true, "ct original ip saddr != 10.7.0.0/24": false,
				"ct original ip daddr { 172.30.0.2, 172.30.0.9 }": true, "ct original ip6 saddr != fd00::/8": false}},
		{"iptables-nft", iptables, matches},
		{"iptables-legacy", iptables, matches},
	} {
		t.Run(row.program, func(t *testing.T) {
			b := newBed(t)
			need.Feature(t, row.program, b.missing(row.program))
			for condition, drops := range row.drops {
				b.run(b.host, fmt.Sprintf(row.command, row.program, condition))
				chains, err := hostrules.New(b.host).Read(t.Context())
				if err != nil {
					t.Fatal(err)
				}
				_, said := ruleset.Drops(chains, ruleset.Forward, packet)
				_, unsure := ruleset.MayDrop(chains, ruleset.Forward, packet)
				if reached := b.reaches(b.outer, "172.30.0.2:80"); said != drops || reached == drops || unsure {
					t.Errorf("%s: reached %v; the model: drops %v, unsure %v", condition, reached, said, unsure)
				}
			}
		})
	}
}

// TestLabTouches: rules that could stop an open connection are found wherever they stand.
func TestLabTouches(t *testing.T) {
	b := newBed(t)
	need.Feature(t, "nft", b.missing("nft"))
	packet := ruleset.Packet{ruleset.Family: {ruleset.IPv4}, ruleset.Protocol: {6}, ruleset.DestPort: ruleset.Port(80),
		ruleset.State: ruleset.Bits(ruleset.StateEstablished)}
	const table = "nft 'table %s x { map some { type ipv4_addr : verdict; }; chain c { type filter %s; %s; }; }'"
	for _, row := range []struct {
		hook                ruleset.Hook
		family, begin, rule string
	}{
		{ruleset.Ingress, "netdev", "hook ingress device up0 priority 0", "tcp dport 80 drop"},
		{ruleset.Prerouting, "ip", "hook prerouting priority -300", "tcp dport 80 drop"},
		{ruleset.Postrouting, "inet", "hook postrouting priority 0", "tcp dport 80 drop"},
		{ruleset.Forward, "ip", "hook forward priority 0", "ip saddr vmap @some"},
	} {
		chains, err := hostrules.New(b.host).Read(t.Context())
		if found := ruleset.Interests(chains, row.hook, packet, ruleset.Source); err != nil || len(found) > 0 {
			t.Errorf("without a rule: %v %v", found, err)
		}
		b.run(b.host, fmt.Sprintf(table, row.family, row.begin, row.rule))
		chains, err = hostrules.New(b.host).Read(t.Context())
		if found := ruleset.Interests(chains, row.hook, packet, ruleset.Source); err != nil || len(found) == 0 {
			t.Errorf("%s at %s is not found: %v", row.rule, row.hook, err)
		}
		b.run(b.host, "nft flush ruleset")
	}
}

// TestLabWatch: changes of other programs are reported, and of rules in Shoal's own tables, but not of their sets.
func TestLabWatch(t *testing.T) {
	b := newBed(t)
	need.Feature(t, "nft", b.missing("nft"))
	ctx, cancel := context.WithCancel(t.Context())
	changed, ended := make(chan struct{}, 100), make(chan error)
	go func() { ended <- hostrules.New(b.host).Watch(ctx, func() { changed <- struct{}{} }) }()
	deadline := time.After(10 * time.Second)
	for seen := false; !seen; { // the first changes may come before it listens
		b.run(b.host, "nft add table ip other; nft delete table ip other")
		select {
		case <-changed:
			seen = true
		case <-time.After(100 * time.Millisecond):
		case <-deadline:
			t.Fatal("no change was reported")
		}
	}
	for quiet := false; !quiet; {
		select {
		case <-changed:
		case <-time.After(200 * time.Millisecond):
			quiet = true
		}
	}
	b.run(b.host, "nft add table inet shoal_nat; nft add chain inet shoal_nat user")
	select {
	case <-changed:
		t.Error("a change of our own table was reported")
	case <-time.After(200 * time.Millisecond):
	}
	b.run(b.host, "nft add rule inet shoal_nat user tcp dport 80 drop")
	select {
	case <-changed:
	case <-time.After(10 * time.Second):
		t.Error("a change of the user's rules was not reported")
	}
	cancel()
	if err := <-ended; err != nil {
		t.Error(err)
	}
}
