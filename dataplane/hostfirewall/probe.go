//go:build linux

package hostfirewall

import (
	"context"
	"errors"
	"fmt"
	"net/netip"

	"shoal/dataplane/lb"
	"shoal/dataplane/netfilter"
	"shoal/dataplane/returnpath"
	"shoal/overlay/netns"
)

// Probe returns nil, or why this kernel cannot translate and filter as a node needs it.
func Probe(ctx context.Context) error {
	return probe(ctx, "apply NAT rules", Firewall{ForwardedLinks: []string{"lo"},
		AllowedVTEPs: &AllowedVTEPs{Port: 1, Addrs: []netip.Addr{loopback4.Addr()}}})
}

// ProbePorts returns nil, or why this kernel cannot restrict bridge ports to the addresses of their endpoints.
func ProbePorts(ctx context.Context) error {
	return probe(ctx, "filter frames on bridges", Firewall{BridgePorts: []BridgePort{
		{Link: "lo", MAC: "02:00:00:00:00:01", Addrs: []netip.Addr{loopback4.Addr(), loopback6.Addr()}}}})
}

// ProbeReturn returns nil, or why this kernel does not support return paths. Chains at a link's egress need Linux 5.16.
func ProbeReturn(ctx context.Context) error {
	path := ReturnPath{Interface: "lo", DirectSources: []netip.Prefix{loopback4}}
	with := path
	with.UDPSources = []netip.Addr{loopback4.Addr(), loopback6.Addr()}
	return probe(ctx, "route replies back through the entry node", Firewall{ReturnPath: &path},
		Firewall{ReturnPath: &with})
}

// ProbeUntracked returns nil, or why tasks on the ingress network cannot do without connection tracking under this
// kernel.
func ProbeUntracked(ctx context.Context) error {
	return errors.Join(returnpath.Probe(), ProbeRedirects(ctx))
}

// ProbeRedirects is ProbeUntracked for tasks that are not on the ingress network. It loads no eBPF program.
func ProbeRedirects(ctx context.Context) error {
	from, to := netip.AddrPortFrom(loopback4.Addr(), 1), netip.AddrPortFrom(loopback4.Addr(), 2)
	return probe(ctx, "redirect ports on the loopback interface",
		Firewall{Untracked: true, Redirects: []Redirect{{lb.UDP, from, to}}})
}

// probe writes the tables of the firewalls in a temporary namespace.
func probe(ctx context.Context, what string, firewalls ...Firewall) error {
	return netns.WithTemporary(func(path string) error {
		c, err := netfilter.Open(path)
		if err != nil {
			return err
		}
		defer c.Close()
		for _, f := range firewalls {
			for _, t := range f.tables() {
				if _, err := write(ctx, c, t); err != nil {
					return fmt.Errorf("the kernel cannot %s: %w", what, err)
				}
			}
		}
		return nil
	})
}
