//go:build linux

package hostfirewall

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"shoal/dataplane/netfilter"
)

// MeshFilterTable is the name of the table for MeshFilter.
const MeshFilterTable = "shoal_mesh"

// Offsets in the IPv6 header.
const (
	ipv6HopLimit    = 7
	ipv6Destination = 24
)

// afterSNAT is the priority of a chain that sees the source address with which a packet leaves.
var afterSNAT = nftables.ChainPriorityRef(*nftables.ChainPriorityNATSource + 10)

func checkMeshFilter(m *MeshFilter) error {
	if m == nil {
		return nil
	}
	invalid := func(a netip.Addr) bool { return !a.IsValid() }
	if m.Bridge == "" || len(m.Bridge) >= unix.IFNAMSIZ || slices.ContainsFunc(m.Frontends, invalid) {
		return fmt.Errorf("invalid mesh filter for bridge %q: an interface name and valid addresses are required",
			m.Bridge)
	}
	return nil
}

// meshFilterTable recognizes a reply by its source address after NAT, which is a frontend. That works with every load
// balancer. The conntrack direction would not, because IPVS tracks its connections itself.
func meshFilterTable(m *MeshFilter) netfilter.Table {
	t := netfilter.Table{Layout: netfilter.Layout{Table: MeshFilterTable}}
	if m == nil {
		return t
	}
	fromBridge := netfilter.Interface(expr.MetaKeyIIFNAME, expr.CmpOpEq, m.Bridge)
	drop := []expr.Any{&expr.Counter{}, &expr.Verdict{Kind: expr.VerdictDrop}}
	input := netfilter.Chain{Name: "input", Type: nftables.ChainTypeFilter, Hook: nftables.ChainHookInput,
		Priority: nftables.ChainPriorityFilter}
	postrouting := netfilter.Chain{Name: "postrouting", Type: nftables.ChainTypeFilter,
		Hook: nftables.ChainHookPostrouting, Priority: afterSNAT}
	add := func(f netfilter.Family, comment string, isFrontend ...expr.Any) {
		// IPVS accepts connections in the input hook, and its packets do not pass postrouting as forwarded packets.
		input.Rules = append(input.Rules, netfilter.Rule{Comment: "connections from tasks, " + comment,
			Exprs: netfilter.Join(fromBridge, f.Is(), []expr.Any{f.LoadDest(netfilter.Reg1)}, isFrontend, drop)})
		postrouting.Rules = append(postrouting.Rules, netfilter.Rule{Comment: "replies, " + comment,
			Exprs: netfilter.Join(f.Is(), []expr.Any{f.LoadSource(netfilter.Reg1)}, isFrontend,
				[]expr.Any{&expr.Verdict{Kind: expr.VerdictAccept}})})
	}
	for _, a := range m.Frontends {
		f := netfilter.FamilyOf(a)
		add(f, "IPv"+f.Suffix, equals(a.AsSlice()))
	}
	for _, p := range m.FloatingFrontends {
		f := netfilter.FamilyOf(p.Addr())
		add(f, p.String(), f.Mask(p.Bits()), equals(p.Masked().Addr().AsSlice()))
	}
	// The kernel's own neighbor discovery and MLD packets have the bridge as their input interface. A forwarded packet
	// has neither the maximum hop limit nor a multicast destination.
	postrouting.Rules = append(postrouting.Rules,
		acceptIPv6ByteFF("neighbor discovery", ipv6HopLimit), acceptIPv6ByteFF("multicast", ipv6Destination),
		netfilter.Rule{Comment: "other packets from tasks", Exprs: netfilter.Join(fromBridge, drop)})
	t.Chains = []netfilter.Chain{input, postrouting}
	return t
}

// acceptIPv6ByteFF accepts IPv6 packets whose header byte at the offset is 0xff.
func acceptIPv6ByteFF(comment string, offset uint32) netfilter.Rule {
	return netfilter.Rule{Comment: comment, Exprs: netfilter.Join(netfilter.IPv6.Is(), []expr.Any{
		&expr.Payload{DestRegister: netfilter.Reg1, Base: expr.PayloadBaseNetworkHeader, Offset: offset, Len: 1},
		&expr.Cmp{Op: expr.CmpOpEq, Register: netfilter.Reg1, Data: []byte{0xff}},
		&expr.Verdict{Kind: expr.VerdictAccept}})}
}
