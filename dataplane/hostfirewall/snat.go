//go:build linux

package hostfirewall

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"shoal/dataplane/netfilter"
)

// checkClientSNAT returns an error if an entry could match no packet.
func checkClientSNAT(list []ClientSNAT) error {
	for _, c := range list {
		if !c.Clients.IsValid() || slices.ContainsFunc(c.Ports, func(p Port) bool { return p.Protocol.Number() == 0 }) {
			return fmt.Errorf("SNAT for clients %s: a valid prefix and a protocol for each port are required",
				c.Clients)
		}
	}
	return nil
}

// snatTable returns the table that marks the new flows of Firewall.ClientSNAT. Its chain runs before DNAT
// replaces the port. It has one set and one rule for each prefix length, so a new flow usually costs one lookup.
func snatTable(firewall Firewall) netfilter.Table {
	t := netfilter.Table{Layout: netfilter.Layout{Table: SNATTable}, Elements: map[string][]nftables.SetElement{}}
	var rules []netfilter.Rule
	for _, c := range firewall.ClientSNAT {
		f := netfilter.FamilyOf(c.Clients.Addr())
		set := fmt.Sprintf("clients%s_%d", f.Suffix, c.Clients.Bits())
		if !slices.ContainsFunc(t.Sets, func(s nftables.Set) bool { return s.Name == set }) {
			t.Sets = append(t.Sets, nftables.Set{Name: set, Concatenation: true,
				KeyType: nftables.MustConcatSetType(f.Addr, nftables.TypeInetProto, nftables.TypeInetService)})
			rules = append(rules, snatRule(c.Clients, set))
		}
		subnet := c.Clients.Masked().Addr().AsSlice()
		for _, p := range c.Ports {
			t.Elements[set] = append(t.Elements[set], nftables.SetElement{Key: slices.Concat(
				subnet, netfilter.ProtoKey(p.Protocol.Number()), netfilter.PortKey(p.Number))})
		}
	}
	if len(rules) == 0 {
		return t
	}
	t.Chains = []netfilter.Chain{
		ahead(netfilter.NATChain("prerouting", nftables.ChainHookPrerouting, nftables.ChainPriorityNATDest, rules...))}
	if link := firewall.ClientSNATLink; link != "" {
		masquerade := netfilter.Rule{Comment: "marked clients", Exprs: netfilter.Join(
			netfilter.ConnMark(netfilter.MarkMasquerade), netfilter.ConnStatus(statusDestNAT),
			netfilter.Interface(expr.MetaKeyOIFNAME, expr.CmpOpEq, link), []expr.Any{&expr.Masq{}})}
		t.Chains = append(t.Chains, netfilter.NATChain("postrouting", nftables.ChainHookPostrouting,
			nftables.ChainPriorityNATSource, masquerade))
	}
	return t
}

// snatRule marks a flow if the set contains its source subnet, protocol and destination port. The source subnet has the
// same prefix length as clients.
func snatRule(clients netip.Prefix, set string) netfilter.Rule {
	f := netfilter.FamilyOf(clients.Addr())
	return netfilter.Rule{Comment: set, Exprs: netfilter.Join(f.Is(), []expr.Any{
		f.LoadSource(netfilter.Reg1), f.Mask(clients.Bits()),
		netfilter.LoadProto(f.Second), netfilter.LoadPort(f.Third),
		&expr.Lookup{SourceRegister: netfilter.Reg1, SetName: set},
	}, netfilter.DestinationIsLocal(), netfilter.SetConnMark(netfilter.MarkMasquerade))}
}

// loopbackSNATRules returns the postrouting rules of Firewall.LoopbackSNAT. They must precede the masquerade rules.
func loopbackSNATRules(t Firewall) (rules []netfilter.Rule) {
	for _, s := range t.LoopbackSNAT {
		f, loopback := netfilter.FamilyOf(s.Source), loopback4
		if s.Source.Is6() {
			loopback = loopback6
		}
		for _, to := range s.To {
			rules = append(rules, netfilter.Rule{Comment: "loopback clients of " + to.String(), Exprs: netfilter.Join(
				f.Is(), f.Within(f.LoadSource(netfilter.Reg1), loopback), netfilter.Proto(unix.IPPROTO_TCP), []expr.Any{
					f.LoadDest(netfilter.Reg1), equals(to.Addr().AsSlice()),
					netfilter.LoadPort(netfilter.Reg1), equals(binaryutil.BigEndian.PutUint16(to.Port())),
					&expr.Immediate{Register: netfilter.Reg1, Data: s.Source.AsSlice()},
					&expr.NAT{Type: expr.NATTypeSourceNAT, Family: uint32(f.Proto), RegAddrMin: netfilter.Reg1},
				})})
		}
	}
	return rules
}

// loopbackGuardRules returns the prerouting rules that keep other senders from using the addresses of LoopbackSNAT.
func loopbackGuardRules(t Firewall) (rules []netfilter.Rule) {
	for _, s := range t.LoopbackSNAT {
		f := netfilter.FamilyOf(s.Source)
		rules = append(rules, netfilter.Rule{Comment: "reserved source " + s.Source.String(), Exprs: append(f.Is(),
			f.LoadSource(netfilter.Reg1), equals(s.Source.AsSlice()), &expr.Verdict{Kind: expr.VerdictDrop})})
	}
	return rules
}

func equals(value []byte) expr.Any {
	return &expr.Cmp{Op: expr.CmpOpEq, Register: netfilter.Reg1, Data: value}
}
