//go:build linux

package hostfirewall

import (
	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"shoal/dataplane/netfilter"
)

// The sets of OutboundTable. The family's suffix is appended to all except internalSet.
const (
	internalSet = "internal" // Outbound.InternalLinks
	sourceSet   = "sources"  // all sources
	tunneledSet = "tunneled" // those whose gateway is another node
	closedSet   = "closed"   // those without a gateway
	snatMap     = "snat"     // source → its address after SNAT
)

// Bits of the kernel's conntrack status.
const (
	statusConfirmed = 1 << 3
	statusSourceNAT = 1 << 4
)

// The names of the regular chains of OutboundTable.
const (
	fromTask   = "from_task"
	fromTunnel = "from_tunnel"
	noGateway  = "no_gateway"
)

// outboundTable returns the table that applies SNAT for outbound gateways. Routing rules select the path, and the table
// rejects every packet that took another path, so the loss of either never exposes the node's own address.
func outboundTable(o *Outbound) netfilter.Table {
	t := netfilter.Table{Layout: netfilter.Layout{Table: OutboundTable}}
	if o == nil {
		return t
	}
	t.Sets = []nftables.Set{{Name: internalSet, KeyType: nftables.TypeIFName, KeyByteOrder: binaryutil.NativeEndian}}
	forward := netfilter.Chain{Name: "forward", Type: nftables.ChainTypeFilter, Hook: nftables.ChainHookForward,
		Priority: nftables.ChainPriorityRef(*hookPriority - 1)}
	for _, f := range netfilter.Families {
		for _, name := range []string{sourceSet, tunneledSet, closedSet} {
			t.Sets = append(t.Sets, nftables.Set{Name: name + f.Suffix, KeyType: f.Addr})
		}
		t.Sets = append(t.Sets, nftables.Set{Name: snatMap + f.Suffix, IsMap: true, KeyType: f.Addr, DataType: f.Addr})
		if len(o.Sources) > 0 {
			forward.Rules = append(forward.Rules, newRule("tasks, IPv"+f.Suffix,
				netfilter.Interface(expr.MetaKeyIIFNAME, expr.CmpOpEq, o.Bridge), sourceIn(f, sourceSet),
				goTo(fromTask)))
		}
	}
	forward.Rules = append(forward.Rules,
		newRule("other nodes", netfilter.Interface(expr.MetaKeyIIFNAME, expr.CmpOpEq, o.Link), goTo(fromTunnel)),
		newRule("only replies enter the tunnel", o.leavesBy(expr.CmpOpEq), isOriginal(), verdict(expr.VerdictDrop)))
	tcp, _ := netfilter.RefuseExprs()
	reject := netfilter.Chain{Name: noGateway, Rules: []netfilter.Rule{newRule("reject TCP", tcp),
		newRule("reject other protocols", []expr.Any{
			&expr.Reject{Type: unix.NFT_REJECT_ICMPX_UNREACH, Code: unix.NFT_REJECT_ICMPX_ADMIN_PROHIBITED}})}}
	t.Chains = []netfilter.Chain{reject, o.taskChain(), o.tunnelChain(), forward, o.snatChain()}
	if len(o.Sources) > 0 {
		t.Chains = append(t.Chains, o.leakChain())
	}
	t.Elements = o.elements()
	return t
}

// leakChain keeps tunnel addresses in the tunnel. A connection keeps such an address after its node has become the
// gateway, and the host sends from it if it receives a reply without a conntrack entry. Tasks still receive
// the ICMP errors of their gateway.
func (o *Outbound) leakChain() netfilter.Chain {
	chain := netfilter.Chain{Name: "after_snat", Type: nftables.ChainTypeFilter, Hook: nftables.ChainHookPostrouting,
		Priority: afterSNAT}
	for _, p := range o.Prefixes {
		f := netfilter.FamilyOf(p.Addr())
		chain.Rules = append(chain.Rules, newRule("from "+p.String(), f.Is(), f.Within(f.LoadSource(netfilter.Reg1), p),
			o.leavesBy(expr.CmpOpNeq), netfilter.NotLoopback(expr.MetaKeyOIF),
			netfilter.Interface(expr.MetaKeyOIFNAME, expr.CmpOpNeq, o.Bridge), verdict(expr.VerdictDrop)))
	}
	return chain
}

func newRule(comment string, parts ...[]expr.Any) netfilter.Rule {
	return netfilter.Rule{Comment: comment, Exprs: netfilter.Join(parts...)}
}

func verdict(kind expr.VerdictKind) []expr.Any { return []expr.Any{&expr.Verdict{Kind: kind}} }

func goTo(chain string) []expr.Any {
	return []expr.Any{&expr.Verdict{Kind: expr.VerdictGoto, Chain: chain}}
}

func sourceIn(f netfilter.Family, set string) []expr.Any {
	return append(f.Is(), f.LoadSource(netfilter.Reg1),
		&expr.Lookup{SourceRegister: netfilter.Reg1, SetName: set + f.Suffix})
}

func (o *Outbound) leavesBy(op expr.CmpOp) []expr.Any {
	return netfilter.Interface(expr.MetaKeyOIFNAME, op, o.Link)
}

func staysOnNode() []expr.Any {
	return []expr.Any{&expr.Meta{Key: expr.MetaKeyOIFNAME, Register: netfilter.Reg1},
		&expr.Lookup{SourceRegister: netfilter.Reg1, SetName: internalSet}}
}

// dropWithoutNAT drops the packets to which NAT never applies.
func dropWithoutNAT() netfilter.Rule {
	return newRule("packets without NAT", netfilter.ConnState(expr.CtStateBitINVALID|expr.CtStateBitUNTRACKED),
		verdict(expr.VerdictDrop))
}

func (o *Outbound) taskChain() netfilter.Chain {
	rules := []netfilter.Rule{
		newRule("published ports of this node", staysOnNode(), verdict(expr.VerdictAccept)), dropWithoutNAT(),
		rejectWithoutSNAT(),
	}
	for _, f := range netfilter.Families {
		rules = append(rules,
			newRule("wrong route, IPv"+f.Suffix, o.leavesBy(expr.CmpOpNeq), sourceIn(f, tunneledSet), goTo(noGateway)),
			newRule("lost gateway, IPv"+f.Suffix, netfilter.ConnStatusUnset(statusConfirmed), sourceIn(f, closedSet),
				goTo(noGateway)))
	}
	return netfilter.Chain{Name: fromTask, Rules: rules}
}

// rejectWithoutSNAT ends the connections that conntrack has adopted while the NAT rules were missing.
func rejectWithoutSNAT() netfilter.Rule {
	return newRule("connections without SNAT", netfilter.ConnStatusUnset(statusSourceNAT),
		netfilter.ConnStatus(statusConfirmed), goTo(noGateway))
}

func (o *Outbound) tunnelChain() netfilter.Chain {
	accept := verdict(expr.VerdictAccept)
	rules := []netfilter.Rule{dropWithoutNAT(),
		newRule("no forwarding between nodes", o.leavesBy(expr.CmpOpEq), verdict(expr.VerdictDrop)),
		newRule("open connections", netfilter.ConnStatus(statusSourceNAT), accept),
		rejectWithoutSNAT()}
	for _, e := range o.Exits {
		rules = append(rules, newRule(e.String(), e.match(), accept))
	}
	return netfilter.Chain{Name: fromTunnel, Rules: append(rules, newRule("not the gateway", goTo(noGateway)))}
}

func (e OutboundExit) match() []expr.Any {
	f := netfilter.FamilyOf(e.Prefix.Addr())
	mask := f.Mask(e.Prefix.Bits()).(*expr.Bitwise)
	want := e.Prefix.Addr().AsSlice()
	mask.Mask[f.Bytes-1], want[f.Bytes-1] = 0xff, e.Selector
	return append(f.Is(), f.LoadSource(netfilter.Reg1), mask, equals(want))
}

// snatChain precedes the masquerading of Shoal and of other firewalls.
func (o *Outbound) snatChain() netfilter.Chain {
	snat := func(f netfilter.Family) expr.Any {
		return &expr.NAT{Type: expr.NATTypeSourceNAT, Family: uint32(f.Proto), RegAddrMin: netfilter.Reg1}
	}
	var rules []netfilter.Rule
	for _, f := range netfilter.Families {
		rules = append(rules,
			newRule("published ports of this node, IPv"+f.Suffix, sourceIn(f, sourceSet), staysOnNode(),
				verdict(expr.VerdictAccept)),
			newRule("wrong route, IPv"+f.Suffix, sourceIn(f, tunneledSet), o.leavesBy(expr.CmpOpNeq),
				verdict(expr.VerdictDrop)),
			newRule("sources, IPv"+f.Suffix, f.Is(), []expr.Any{f.LoadSource(netfilter.Reg1), &expr.Lookup{
				SourceRegister: netfilter.Reg1, DestRegister: netfilter.Reg1, IsDestRegSet: true,
				SetName: snatMap + f.Suffix}, snat(f)}))
	}
	for _, e := range o.Exits {
		action := []expr.Any{&expr.Masq{}}
		if e.To.IsValid() {
			action = []expr.Any{&expr.Immediate{Register: netfilter.Reg1, Data: e.To.AsSlice()},
				snat(netfilter.FamilyOf(e.To))}
		}
		rules = append(rules, newRule(e.String(), e.match(), o.leavesBy(expr.CmpOpNeq), action))
	}
	return netfilter.NATChain("postrouting", nftables.ChainHookPostrouting,
		nftables.ChainPriorityRef(*nftables.ChainPriorityNATSource-2), rules...)
}

func (o *Outbound) elements() map[string][]nftables.SetElement {
	out := map[string][]nftables.SetElement{}
	for _, link := range o.InternalLinks {
		out[internalSet] = append(out[internalSet], nftables.SetElement{Key: linkKey(link)})
	}
	for _, s := range o.Sources {
		add := func(set string, e nftables.SetElement) {
			set += netfilter.FamilyOf(s.Addr).Suffix
			out[set] = append(out[set], e)
		}
		key := s.Addr.AsSlice()
		add(sourceSet, nftables.SetElement{Key: key})
		add(snatMap, nftables.SetElement{Key: key, Val: s.SNAT.AsSlice()})
		if s.Table != 0 {
			add(tunneledSet, nftables.SetElement{Key: key})
		}
		if s.Closed {
			add(closedSet, nftables.SetElement{Key: key})
		}
	}
	return out
}
