//go:build linux

package hostfirewall

import (
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"shoal/dataplane/netfilter"
)

// protectedRules returns the rules that drop packets for protected prefixes if they arrive by another link. The rules
// see the destination that the sender wrote: forwarded ports are translated later, and replies to masqueraded flows
// still have the namespace's own address.
func protectedRules(t Firewall) (rules []netfilter.Rule) {
	add := func(comment string, p netip.Prefix, link string) {
		f := netfilter.FamilyOf(p.Addr())
		rules = append(rules, netfilter.Rule{Comment: comment + p.String() + " " + link, Exprs: netfilter.Join(
			f.Is(), f.Within(f.LoadDest(netfilter.Reg1), p),
			netfilter.Interface(expr.MetaKeyIIFNAME, expr.CmpOpNeq, link),
			netfilter.Interface(expr.MetaKeyIIFNAME, expr.CmpOpNeq, "lo"),
			[]expr.Any{&expr.Counter{}, &expr.Verdict{Kind: expr.VerdictDrop}})})
	}
	for _, e := range t.Masquerade {
		if e.Routed { // the answers have the task's address
			continue
		}
		if f := netfilter.FamilyOf(e.Source.Addr()); e.Open && len(t.ForwardedLinks) > 0 {
			rules = append(rules, netfilter.Rule{Comment: "own address in " + e.Source.String(), Exprs: netfilter.Join(
				f.Is(), f.Within(f.LoadDest(netfilter.Reg1), e.Source), netfilter.DestinationIsLocal(),
				[]expr.Any{&expr.Meta{Key: expr.MetaKeyIIFNAME, Register: netfilter.Reg1},
					&expr.Lookup{SourceRegister: netfilter.Reg1, SetName: forwardedLinkSet},
					&expr.Verdict{Kind: expr.VerdictAccept}})})
		}
		add("inner to the bridge ", e.Source, e.Bridge)
	}
	for _, i := range t.ProtectedPrefixes {
		add("inner ", i.Prefix, i.Link)
	}
	return rules
}

// isolateBridges separates the tasks on a masqueraded bridge: packets from the bridge are not forwarded back to it,
// except to a forwarded port. On hosts where bridged frames do not pass the packet filter, the isolation of the
// bridge's ports separates them. It also keeps packets on an internal bridge.
func isolateBridges(l *netfilter.Layout, t Firewall) {
	chain := netfilter.Chain{Name: "apart", Type: nftables.ChainTypeFilter, Hook: nftables.ChainHookForward,
		Priority: hookPriority}
	drop := func(comment, bridge string, back expr.CmpOp, more []expr.Any) {
		if !slices.ContainsFunc(chain.Rules, func(r netfilter.Rule) bool { return r.Comment == comment+bridge }) {
			chain.Rules = append(chain.Rules, netfilter.Rule{Comment: comment + bridge, Exprs: netfilter.Join(
				netfilter.Interface(expr.MetaKeyIIFNAME, expr.CmpOpEq, bridge),
				netfilter.Interface(expr.MetaKeyOIFNAME, back, bridge), more,
				[]expr.Any{&expr.Verdict{Kind: expr.VerdictDrop}})})
		}
	}
	for _, e := range t.Masquerade {
		if !e.Open {
			drop("nobody meets over ", e.Bridge, expr.CmpOpEq, netfilter.ConnStatusUnset(statusDestNAT))
		}
		if e.Routed {
			chain.Rules = append(chain.Rules, netfilter.Rule{Comment: "only answers enter " + e.Source.String(),
				Exprs: netfilter.Join(netfilter.Interface(expr.MetaKeyOIFNAME, expr.CmpOpEq, e.Bridge),
					netfilter.Interface(expr.MetaKeyIIFNAME, expr.CmpOpNeq, e.Bridge), isOriginal(),
					netfilter.ConnStatusUnset(statusDestNAT), []expr.Any{&expr.Verdict{Kind: expr.VerdictDrop}})})
		}
		if e.Internal {
			drop("nothing leaves ", e.Bridge, expr.CmpOpNeq, nil)
		}
	}
	if len(chain.Rules) > 0 {
		l.Chains = append(l.Chains, chain)
	}
}

// refused is the chain that refuses what the namespace itself must not send.
const refused = "refused"

// replyOnly rejects packets that leave by the link and are not replies. A return path does that in its own table.
func replyOnly(l *netfilter.Layout, link string) {
	reject := netfilter.Chain{Name: refused, Rules: []netfilter.Rule{{Comment: "everything", Exprs: []expr.Any{
		&expr.Reject{Type: unix.NFT_REJECT_ICMPX_UNREACH, Code: unix.NFT_REJECT_ICMPX_HOST_UNREACH}}}}}
	l.Chains = append(l.Chains, reject, netfilter.Chain{
		Name: "closed", Type: nftables.ChainTypeFilter, Hook: nftables.ChainHookOutput,
		Priority: nftables.ChainPriorityFilter, Rules: []netfilter.Rule{rejectOriginalRule(link)}})
}

// rejectOriginalRule sends packets that leave by the link and are not replies to the chain refused. The sockets of a
// namespace that was untracked have the mark of replies, although connection tracking does not know them.
func rejectOriginalRule(link string) netfilter.Rule {
	return netfilter.Rule{Comment: "answers alone leave by " + link, Exprs: netfilter.Join(
		netfilter.Interface(expr.MetaKeyOIFNAME, expr.CmpOpEq, link),
		isOriginal(), notReply(), []expr.Any{&expr.Verdict{Kind: expr.VerdictGoto, Chain: refused}})}
}

// isOriginal matches packets of the side that has opened their connection.
func isOriginal() []expr.Any {
	return []expr.Any{&expr.Ct{Key: expr.CtKeyDIRECTION, Register: netfilter.Reg1},
		&expr.Cmp{Op: expr.CmpOpEq, Register: netfilter.Reg1, Data: []byte{0}}} // IP_CT_DIR_ORIGINAL
}
