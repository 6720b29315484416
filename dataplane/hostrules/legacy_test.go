package hostrules

import (
	"strings"
	"testing"

	"shoal/dataplane/ruleset"
)

const saved = `-P INPUT ACCEPT
-P FORWARD DROP
-P OUTPUT ACCEPT
-N DOCKER-USER
-N refuse
-A FORWARD -j DOCKER-USER
-A FORWARD -o docker0 -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
-A FORWARD -i eth+ ! -o docker0 -p tcp -m tcp --tcp-flags SYN,RST SYN -j TCPMSS --clamp-mss-to-pmtu
-A FORWARD -g refuse
-A DOCKER-USER -s 192.0.2.0/24 ! -i eth1 -p tcp -m tcp --dport 8000:8080 -m comment --comment "no -j here" -j DROP
-A DOCKER-USER -j RETURN
-A refuse -m limit --limit 3/min --limit-burst 10 -j LOG --log-prefix "[BLOCK] "
-A refuse -j REJECT --reject-with icmp-port-unreachable
`

func TestParseLegacy(t *testing.T) {
	chains := parseLegacy(legacyTools[0], saved)
	var got []string
	for _, c := range chains {
		for _, r := range c.Rules {
			got = append(got, c.Name+": "+r.String())
		}
	}
	want := `FORWARD: jump DOCKER-USER
FORWARD: oifname docker0 ct state established,related accept
FORWARD: iifname eth* oifname != docker0 meta l4proto tcp --tcp-flags SYN,RST SYN TCPMSS
FORWARD: goto refuse
DOCKER-USER: saddr 192.0.2.0/24 iifname != eth1 meta l4proto tcp dport 8000-8080 drop
DOCKER-USER: return
refuse: --limit 3/min --limit-burst 10 log
refuse: reject`
	if text := strings.Join(got, "\n"); text != want {
		t.Errorf("got\n%s\nwant\n%s", text, want)
	}
	if c := chains[1]; c.Hook != ruleset.Forward || !c.PolicyDrops || c.Table.String() != "iptables-legacy ip filter" {
		t.Errorf("%+v", c)
	}
	changes := ruleset.Plan(chains, ruleset.Allowed{Links: []string{"gw"}})
	if len(changes) != 1 {
		t.Fatalf("%v", changes)
	}
	if got, want := legacyScript(changes[0]), `*filter
:SHOAL-FORWARD - [0:0]
-A SHOAL-FORWARD -o gw -j ACCEPT
-A SHOAL-FORWARD -i gw -j ACCEPT
-I FORWARD 4 -j SHOAL-FORWARD
COMMIT
`; got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}

// TestLegacyScriptOrder: rules are changed from the last one on, because the numbers of later ones change.
func TestLegacyScriptOrder(t *testing.T) {
	got := legacyScript(ruleset.Change{Table: ruleset.Table{Name: "ip filter", Legacy: true},
		Chain:  ruleset.OwnChain,
		Delete: []ruleset.RuleRef{{Chain: "FORWARD", ID: 1}, {Chain: "FORWARD", ID: 7}},
		Call:   []ruleset.Position{{Chain: "FORWARD", Before: 3}, {Chain: "FORWARD"}}})
	want := `*filter
-A FORWARD -j SHOAL-FORWARD
-D FORWARD 7
-I FORWARD 3 -j SHOAL-FORWARD
-D FORWARD 1
COMMIT
`
	if got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}
