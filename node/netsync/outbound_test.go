package netsync

import (
	"errors"
	"net/netip"
	"slices"
	"testing"

	"shoal/dataplane/hostfirewall"
	"shoal/overlay/vxlan"
)

// Other nodes still send to a gateway that leaves the cluster. Without the rules, it would forward their packets with
// their tunnel addresses.
func TestOutboundRulesOutlastTheirTunnel(t *testing.T) {
	for name, failure := range map[string]error{"the tunnel is deleted": nil, "the tunnel stays": errors.New("busy")} {
		t.Run(name, func(t *testing.T) {
			b := newBed(t)
			at := vxlan.LinkID{Name: vxlan.OutboundLink}
			tunnel := vxlan.Tunnel{VNI: 7, Local: netip.MustParseAddr("192.0.2.1"), Port: 4789}
			add := vxlan.AddVXLAN{LinkID: at, MTU: 1450, Tunnel: tunnel}
			if err := b.kernel.links.Apply(t.Context(), []vxlan.Op{add}); err != nil {
				t.Fatal(err)
			}
			b.kernel.translations[""] = hostfirewall.Firewall{Outbound: &hostfirewall.Outbound{Link: at.Name}}
			check := func() {
				actual, err := b.kernel.links.Read(t.Context(), vxlan.Desired{})
				_, hasTunnel := actual.Namespaces[""].Links[at.Name]
				if err != nil || hasTunnel && b.kernel.translations[""].Outbound == nil {
					t.Errorf("the tunnel exists without its rules after %q: %v", b.kernel.calls, err)
				}
			}
			b.kernel.applying, b.kernel.refuse["wire"] = check, failure
			if err := b.Clear(t.Context()); !errors.Is(err, failure) {
				t.Errorf("got %v, want %v", err, failure)
			}
			check()
			if removed := slices.Contains(b.kernel.calls, "translate ."); removed != (failure == nil) {
				t.Errorf("the calls were %q", b.kernel.calls)
			}
		})
	}
}
