//go:build linux

package hostfirewall

import (
	"context"
	"net/netip"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"shoal/dataplane/netfilter"
	"shoal/overlay/nodetunnel"
)

// SetNodeTunnel writes the table that protects the tunnel subnet in the process's namespace. The zero Link removes
// the table.
func SetNodeTunnel(ctx context.Context, l nodetunnel.Link) error {
	c, err := netfilter.Open("")
	if err != nil {
		return err
	}
	defer c.Close()
	layout := netfilter.Layout{Table: "shoal_tunnel", Family: nftables.TableFamilyIPv4}
	if l.Subnet.IsValid() {
		layout.Chains = nodeTunnelChains(l)
	}
	_, err = write(ctx, c, netfilter.Table{Layout: layout})
	return err
}

func nodeTunnelChains(l nodetunnel.Link) []netfilter.Chain {
	const in, out, icmpRedirect = expr.MetaKeyIIFNAME, expr.MetaKeyOIFNAME, 5
	f := netfilter.IPv4
	from, to := f.Within(f.LoadSource(netfilter.Reg1), l.Subnet), f.Within(f.LoadDest(netfilter.Reg1), l.Subnet)
	tunnel := func(key expr.MetaKey) []expr.Any { return netfilter.Interface(key, expr.CmpOpEq, l.Name) }
	other := func(key expr.MetaKey) []expr.Any { return netfilter.Interface(key, expr.CmpOpNeq, l.Name) }
	// external excludes loopback, and the prefixes of the tunnel, Shoal's bridges and the ingress link.
	external := func(key expr.MetaKey) []expr.Any {
		return append(netfilter.Interface(key, expr.CmpOpNeq, "lo"),
			&expr.Meta{Key: key, Register: netfilter.Reg1},
			&expr.Cmp{Op: expr.CmpOpNeq, Register: netfilter.Reg1, Data: []byte("shoal_")},
			&expr.Meta{Key: key, Register: netfilter.Reg1},
			&expr.Cmp{Op: expr.CmpOpNeq, Register: netfilter.Reg1, Data: []byte("sl")})
	}
	drop := func(comment string, matches ...[]expr.Any) netfilter.Rule {
		return netfilter.Rule{Comment: comment,
			Exprs: append(netfilter.Join(matches...), &expr.Counter{}, &expr.Verdict{Kind: expr.VerdictDrop})}
	}
	subnet := l.Subnet.String()
	arriving := []netfilter.Rule{
		drop("spoofed source in "+subnet, from, other(in), netfilter.NotLoopback(expr.MetaKeyIIF)),
		drop("unencrypted to "+subnet, to, external(in)),
	}
	if l.VXLANPort != 0 {
		vxlan := netfilter.Join(netfilter.Proto(unix.IPPROTO_UDP), []expr.Any{
			netfilter.LoadPort(netfilter.Reg1),
			&expr.Cmp{Register: netfilter.Reg1, Data: netfilter.PortKey(l.VXLANPort)[:2]},
		})
		// rewriteAddr on a peer corrupts the UDP checksum of a VXLAN packet whose inner checksum is offloaded. The
		// kernel's WireGuard skips the verification, but wireguard-go does not.
		ignoreChecksum := netfilter.Rule{Comment: "ignore the checksum of authenticated VXLAN",
			Exprs: netfilter.Join(vxlan, tunnel(in), netfilter.ClearUDPChecksum())}
		arriving = append(arriving, drop("unencrypted VXLAN", vxlan, other(in), netfilter.DestinationIsLocal()),
			ignoreChecksum)
	}
	// These rules apply if another process removes or overrides the routing rules.
	leaving := []netfilter.Rule{
		drop("unencrypted from "+subnet, from, external(out)),
		drop("unencrypted to "+subnet, to, external(out)),
		drop("ICMP redirects of a relay", netfilter.Proto(f.ICMP), tunnel(out), []expr.Any{
			&expr.Payload{DestRegister: netfilter.Reg1, Base: expr.PayloadBaseTransportHeader, Len: 1},
			&expr.Cmp{Register: netfilter.Reg1, Data: []byte{icmpRedirect}},
		}),
	}
	if l.PrivateAddr.IsValid() {
		arriving = append(arriving, rewriteAddr(tunnel(in), f.Dest, l.PublicAddr, l.PrivateAddr))
		leaving = append(leaving, rewriteAddr(tunnel(out), f.Source, l.PrivateAddr, l.PublicAddr))
	}
	chain := func(name string, on *nftables.ChainHook, at nftables.ChainPriority, r ...netfilter.Rule) netfilter.Chain {
		return netfilter.Chain{Name: name, Type: nftables.ChainTypeFilter, Hook: on, Priority: &at, Rules: r}
	}
	return []netfilter.Chain{
		chain("prerouting", nftables.ChainHookPrerouting, *nftables.ChainPriorityRaw-10, arriving...),
		chain("forward", nftables.ChainHookForward, *hookPriority,
			drop("from the tunnel to the local network", tunnel(in), external(out)),
			drop("forwarded probes", f.Within(f.LoadDest(netfilter.Reg1), l.Probes))),
		chain("postrouting", nftables.ChainHookPostrouting, *nftables.ChainPriorityNATSource+10, leaving...),
	}
}

// rewriteAddr replaces the address at an offset of the IPv4 header. It is stateless, because VXLAN packets bypass
// connection tracking.
func rewriteAddr(match []expr.Any, offset uint32, before, after netip.Addr) netfilter.Rule {
	const header, checksumOffset = expr.PayloadBaseNetworkHeader, 10
	return netfilter.Rule{Comment: "1:1 NAT from " + before.String() + " to " + after.String(), Exprs: append(match,
		&expr.Payload{DestRegister: netfilter.Reg1, Base: header, Offset: offset, Len: 4},
		&expr.Cmp{Register: netfilter.Reg1, Data: before.AsSlice()},
		&expr.Immediate{Register: netfilter.Reg1, Data: after.AsSlice()},
		&expr.Payload{OperationType: expr.PayloadWrite, SourceRegister: netfilter.Reg1, Base: header, Offset: offset,
			Len: 4, CsumType: expr.CsumTypeInet, CsumOffset: checksumOffset,
			CsumFlags: unix.NFT_PAYLOAD_L4CSUM_PSEUDOHDR})}
}
