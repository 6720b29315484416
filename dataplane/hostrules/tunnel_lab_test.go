//go:build lab

package hostrules_test

import (
	"strings"
	"testing"

	"shoal/dataplane/hostrules"
	"shoal/dataplane/ruleset"
	"shoal/overlay/netns"
	"shoal/test/framework/need"
)

// TestLabTunnelInput checks that only the listed ports open, and only on the tunnel. INPUT and FORWARD share a chain,
// so both of Shoal's jumps are inserted at the same place.
func TestLabTunnelInput(t *testing.T) {
	for _, tool := range []string{"iptables-nft", "iptables-legacy"} {
		t.Run(tool, func(t *testing.T) {
			b := newBed(t)
			need.Feature(t, tool, b.missing(tool))
			for _, port := range []string{"80", "81", "82"} {
				l, err := netns.Listen(t.Context(), b.host, "tcp", "0.0.0.0:"+port)
				if err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() { l.Close() })
			}
			for _, rule := range []string{"-N not-local", "-A not-local -m addrtype --dst-type LOCAL -j RETURN",
				"-A not-local -j DROP", "-A INPUT -j not-local", "-N shared", "-A INPUT -j shared",
				"-A FORWARD -j shared", "-A shared -p tcp --dport 81 -j DROP", "-A shared -j DROP"} {
				b.run(b.host, tool+" "+rule)
			}
			before := b.run(b.host, tool+" -S")
			allowed := ruleset.Allowed{Links: []string{"other"}, Tunnel: "up0",
				TunnelPorts: []ruleset.HostPort{{Protocol: 6, Port: 80}, {Protocol: 6, Port: 81}}}
			chains, err := hostrules.New(b.host).Apply(t.Context(), allowed)
			if again := ruleset.Plan(chains, allowed); err != nil || len(again) > 0 {
				t.Fatalf("error %v, remaining changes %v", err, again)
			}
			listed := b.run(b.host, tool+" -S")
			if !strings.Contains(listed, "-i up0 -o up0 -j ACCEPT") || strings.Contains(listed, "not-local -j SHOAL") {
				t.Errorf("unexpected rules:\n%s", listed)
			}
			for port, want := range map[string]bool{"80": true, "81": false, "82": false} {
				if got := b.reaches(b.outer, "10.7.0.1:"+port); got != want {
					t.Errorf("port %s is open: %t\n%s", port, got, listed)
				}
			}
			if b.reaches(b.task, "10.7.0.1:80") {
				t.Error("the port is open on another interface")
			}
			b.apply()
			if after := b.run(b.host, tool+" -S"); after != before {
				t.Errorf("rules after the removal:\n%s\nwant:\n%s", after, before)
			}
		})
	}
}
