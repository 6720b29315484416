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
		return out, fmt.Errorf("invalid reply-only link %q: not a valid interface name", t.ReplyOnlyLink)
	}
	out.ReplyOnlyLink, out.EntryPrefix = t.ReplyOnlyLink, t.EntryPrefix
	out.ClientSNAT, out.ClientSNATLink = t.ClientSNAT, t.ClientSNATLink
	err := checkClientSNAT(t.ClientSNAT)
	if err != nil {
		return out, err
	}
	out.SourceRouted, out.Outbound = t.SourceRouted, t.Outbound
	out.MeshFilter, out.UserEgress, out.LoopbackSNAT = t.MeshFilter, t.UserEgress, t.LoopbackSNAT
	out.FloatingAddrs, out.RelayedPorts, out.FloatingSNAT = t.FloatingAddrs, t.RelayedPorts, t.FloatingSNAT
	if err := cmp.Or(checkMeshFilter(t.MeshFilter), checkFloating(t)); err != nil {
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
			return out, fmt.Errorf("forward %s port %d at %s to %s: both addresses must be in the same IP family",
				f.Protocol,
				f.Port, f.ListenAddr, f.To)
		}
		if f.Protocol.Number() == 0 || f.Port == 0 || !f.To.IsValid() || f.To.Port() == 0 {
			return out, fmt.Errorf("forward %s port %d to %s: a protocol, a host port, a target address and a target "+
				"port are required", f.Protocol,
				f.Port, f.To)
		}
	}
	slices.SortFunc(out.PortMappings, comparePortMappings)
	for i := 1; i < len(out.PortMappings); i++ {
		if comparePortMappings(out.PortMappings[i-1], out.PortMappings[i]) == 0 {
			return out, fmt.Errorf("forward %s port %d: the port is requested by both %q and %q",
				out.PortMappings[i].Protocol,
				out.PortMappings[i].Port, out.PortMappings[i-1].Name, out.PortMappings[i].Name)
		}
	}
	for i, e := range out.Masquerade {
		if !e.Source.IsValid() || e.Bridge == "" || len(e.Bridge) > 15 {
			return out, fmt.Errorf("masquerade %s of bridge %q: a valid prefix and interface name are required",
				e.Source, e.Bridge)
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
			return fmt.Errorf("redirect %s %s to %s: a protocol, two ports, and addresses in the same IP family are "+
				"required", r.Protocol,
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
			return fmt.Errorf("invalid forwarded link %q: not a valid interface name", name)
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
		return fmt.Errorf("invalid VTEP allowlist for port %d: a port and the node addresses are required",
			allowed.Port)
	}
	out.AllowedVTEPs = &allowed
	return nil
}

// normalizeProtectedPrefixes sorts the prefixes and returns an error for invalid ones.
func normalizeProtectedPrefixes(prefixes []ProtectedPrefix) (out []ProtectedPrefix, err error) {
	for _, p := range prefixes {
		if !p.Prefix.IsValid() || p.Link == "" || len(p.Link) >= unix.IFNAMSIZ {
			return nil, fmt.Errorf(
				"protected prefix %s behind link %q: a valid prefix and interface name are required",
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
			return nil, fmt.Errorf("restrict bridge port %q to %q and %v: a valid interface name, MAC address and IP "+
				"addresses are required",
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
			return nil, fmt.Errorf("restrict bridge port %q to its addresses: the port is listed twice", out[i].Link)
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
			return nil, fmt.Errorf("return path of link %q: invalid prefix %s", r.Interface, p)
		}
		out.DirectSources = append(out.DirectSources, p.Masked())
	}
	slices.SortFunc(out.DirectSources, netip.Prefix.Compare)
	for _, a := range r.UDPSources {
		if !a.IsValid() || datagramsOf(out, netfilter.FamilyOf(a)).IsValid() {
			return nil, fmt.Errorf("return path of link %q: invalid UDP sources %v: at most one valid address per IP "+
				"family is allowed",
				r.Interface, r.UDPSources)
		}
		out.UDPSources = append(out.UDPSources, a)
	}
	slices.SortFunc(out.UDPSources, netip.Addr.Compare)
	if r.Interface == "" || len(r.Interface) > 15 || strings.ContainsAny(r.Interface, " /") {
		return nil, fmt.Errorf("return path of link %q: not a valid interface name", r.Interface)
	}
	return &out, nil
}
