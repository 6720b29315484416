//go:build linux

package hostfirewall

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"shoal/dataplane/netfilter"
)

// normalize sorts the desired state and returns an error for what cannot be applied: a port or an address
// that is forwarded twice, mixed address families, or a missing protocol.
func (t Firewall) normalize() (Firewall, error) {
	out := Firewall{Namespace: t.Namespace, PortMappings: slices.Clone(t.PortMappings),
		Masquerade: slices.Clone(t.Masquerade), Redirects: slices.Clone(t.Redirects)}
	if out.Untracked = t.Untracked; t.Untracked {
		if err := checkUntracked(t); err != nil {
			return out, err
		}
	}
	if len(t.ReplyOnlyLink) > 15 {
		return out, fmt.Errorf("reply-only link %q: that is no link's name", t.ReplyOnlyLink)
	}
	out.ReplyOnlyLink, out.EntryPrefix = t.ReplyOnlyLink, t.EntryPrefix
	out.ClientSNAT, out.ClientSNATLink = t.ClientSNAT, t.ClientSNATLink
	err := checkClientSNAT(t.ClientSNAT)
	if err != nil {
		return out, err
	}
	out.MeshFilter = t.MeshFilter
	if err := checkMeshFilter(t.MeshFilter); err != nil {
		return out, err
	}
	if out.ReturnPath, err = normalizeReturn(t.ReturnPath); err != nil {
		return out, err
	}
	if err := normalizeForwardedLinks(&t, &out); err != nil {
		return out, err
	}
	if out.BridgePorts, err = normalizePorts(t.BridgePorts); err != nil {
		return out, err
	}
	if out.ProtectedPrefixes, err = normalizeProtectedPrefixes(t.ProtectedPrefixes); err != nil {
		return out, err
	}
	for i := range out.PortMappings {
		f := &out.PortMappings[i]
		f.To, f.ListenAddr = netip.AddrPortFrom(f.To.Addr().Unmap(), f.To.Port()), f.ListenAddr.Unmap()
		if f.ListenAddr.IsValid() && f.ListenAddr.Is4() != f.To.Addr().Is4() {
			return out, fmt.Errorf("forward %s port %d at %s to %s: both addresses must be of one family", f.Protocol,
				f.Port, f.ListenAddr, f.To)
		}
		if f.Protocol.Number() == 0 || f.Port == 0 || !f.To.IsValid() || f.To.Port() == 0 {
			return out, fmt.Errorf("forward %s port %d to %s: needs a protocol, two ports and an address", f.Protocol,
				f.Port, f.To)
		}
	}
	slices.SortFunc(out.PortMappings, comparePortMappings)
	for i := 1; i < len(out.PortMappings); i++ {
		if comparePortMappings(out.PortMappings[i-1], out.PortMappings[i]) == 0 {
			return out, fmt.Errorf("forward %s port %d: both %q and %q claim it", out.PortMappings[i].Protocol,
				out.PortMappings[i].Port, out.PortMappings[i-1].Name, out.PortMappings[i].Name)
		}
	}
	for i, e := range out.Masquerade {
		if !e.Source.IsValid() || e.Bridge == "" || len(e.Bridge) > 15 {
			return out, fmt.Errorf("masquerade %s of bridge %q: needs a prefix and a link name", e.Source, e.Bridge)
		}
		out.Masquerade[i].Source = e.Source.Masked()
	}
	slices.SortFunc(out.Masquerade, func(a, b Egress) int {
		return cmp.Or(cmp.Compare(a.Source.String(), b.Source.String()), cmp.Compare(a.Bridge, b.Bridge))
	})
	return out, normalizeRedirects(out.Redirects)
}

func normalizeRedirects(redirects []Redirect) error {
	for _, r := range redirects {
		if r.Protocol.Number() == 0 || r.From.Port() == 0 || r.To.Port() == 0 ||
			r.From.Addr().Is4() != r.To.Addr().Is4() {
			return fmt.Errorf("redirect %s %s to %s: needs a protocol, two ports and one address family", r.Protocol,
				r.From, r.To)
		}
	}
	slices.SortFunc(redirects, compareRedirects)
	for i := 1; i < len(redirects); i++ {
		if compareRedirects(redirects[i-1], redirects[i]) == 0 {
			return fmt.Errorf("redirect %s %s: listed twice", redirects[i].Protocol, redirects[i].From)
		}
	}
	return nil
}

func compareRedirects(a, b Redirect) int {
	return cmp.Or(a.From.Compare(b.From), cmp.Compare(a.Protocol, b.Protocol))
}

// normalizeForwardedLinks sorts the links and the allowed VTEPs, and returns an error for invalid ones.
func normalizeForwardedLinks(t, out *Firewall) error {
	out.ForwardedLinks = slices.Clone(t.ForwardedLinks)
	slices.Sort(out.ForwardedLinks)
	out.ForwardedLinks = slices.Compact(out.ForwardedLinks)
	for _, name := range out.ForwardedLinks {
		if name == "" || len(name) >= unix.IFNAMSIZ {
			return fmt.Errorf("forwarded links: %q is no link's name", name)
		}
	}
	if t.AllowedVTEPs == nil {
		return nil
	}
	allowed := AllowedVTEPs{Port: t.AllowedVTEPs.Port}
	for _, a := range t.AllowedVTEPs.Addrs {
		allowed.Addrs = append(allowed.Addrs, a.Unmap())
	}
	slices.SortFunc(allowed.Addrs, netip.Addr.Compare)
	allowed.Addrs = slices.Compact(allowed.Addrs)
	if allowed.Port == 0 || len(allowed.Addrs) == 0 || !allowed.Addrs[0].IsValid() {
		return fmt.Errorf("allowed VTEPs of port %d: needs a port and the nodes' addresses", allowed.Port)
	}
	out.AllowedVTEPs = &allowed
	return nil
}

// normalizeProtectedPrefixes sorts the prefixes and returns an error for invalid ones.
func normalizeProtectedPrefixes(prefixes []ProtectedPrefix) (out []ProtectedPrefix, err error) {
	for _, p := range prefixes {
		if !p.Prefix.IsValid() || p.Link == "" || len(p.Link) >= unix.IFNAMSIZ {
			return nil, fmt.Errorf(
				"protected prefix %s behind link %q: needs a prefix and a link name",
				p.Prefix,
				p.Link,
			)
		}
		out = append(out, ProtectedPrefix{Prefix: p.Prefix.Masked(), Link: p.Link})
	}
	slices.SortFunc(out, func(a, b ProtectedPrefix) int {
		return cmp.Or(a.Prefix.Compare(b.Prefix), cmp.Compare(a.Link, b.Link))
	})
	return slices.Compact(out), nil
}

// normalizePorts sorts the ports and returns an error for invalid ones.
func normalizePorts(ports []BridgePort) (out []BridgePort, err error) {
	for _, p := range ports {
		mac, err := net.ParseMAC(p.MAC)
		if err != nil || len(mac) != 6 || p.Link == "" || len(p.Link) >= unix.IFNAMSIZ || len(p.Addrs) == 0 {
			return nil, fmt.Errorf("keep port %q to %q and %v: needs a link's name, a hardware address and addresses",
				p.Link, p.MAC, p.Addrs)
		}
		c := BridgePort{Link: p.Link, MAC: mac.String(), Addrs: slices.Clone(p.Addrs)}
		slices.SortFunc(c.Addrs, netip.Addr.Compare)
		c.Addrs = slices.Compact(c.Addrs)
		out = append(out, c)
	}
	slices.SortFunc(out, func(a, b BridgePort) int { return strings.Compare(a.Link, b.Link) })
	for i := 1; i < len(out); i++ {
		if out[i-1].Link == out[i].Link {
			return nil, fmt.Errorf("keep port %q to its addresses: it is listed twice", out[i].Link)
		}
	}
	return out, nil
}

// normalizeReturn returns r in canonical form, or an error if it cannot be applied.
func normalizeReturn(r *ReturnPath) (*ReturnPath, error) {
	if r == nil {
		return nil, nil
	}
	out := *r
	out.DirectSources, out.UDPSources = nil, nil
	for _, p := range r.DirectSources {
		if !p.IsValid() {
			return nil, fmt.Errorf("return path of link %q: %s is no prefix", r.Interface, p)
		}
		out.DirectSources = append(out.DirectSources, p.Masked())
	}
	slices.SortFunc(out.DirectSources, netip.Prefix.Compare)
	for _, a := range r.UDPSources {
		if !a.IsValid() || datagramsOf(out, netfilter.FamilyOf(a)).IsValid() {
			return nil, fmt.Errorf("return path of link %q: %v are not one address of each family at most",
				r.Interface, r.UDPSources)
		}
		out.UDPSources = append(out.UDPSources, a)
	}
	slices.SortFunc(out.UDPSources, netip.Addr.Compare)
	if r.Interface == "" || len(r.Interface) > 15 || strings.ContainsAny(r.Interface, " /") {
		return nil, fmt.Errorf("return path of link %q: needs a link's name", r.Interface)
	}
	return &out, nil
}
