//go:build linux

package hostfirewall

import (
	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"shoal/dataplane/netfilter"
)

// UserEgressTable is the name of the table for UserEgress.
const UserEgressTable = "shoal_proxy"

// allowedSet contains addresses and TCP ports. The family's suffix is appended.
const allowedSet = "upstreams"

// userEgressTable checks only the first packet of a connection. A connection therefore outlasts the removal of its
// destination, and replies to clients are not affected.
func userEgressTable(e *UserEgress) netfilter.Table {
	t := netfilter.Table{Layout: netfilter.Layout{Table: UserEgressTable}}
	if e == nil {
		return t
	}
	t.Elements = map[string][]nftables.SetElement{}
	for _, to := range e.Allowed {
		set := allowedSet + netfilter.FamilyOf(to.Addr()).Suffix
		t.Elements[set] = append(t.Elements[set], nftables.SetElement{Key: addrPortValue(to)})
	}
	check := netfilter.Chain{Name: "check"}
	for _, f := range netfilter.Families {
		t.Sets = append(t.Sets, nftables.Set{Name: allowedSet + f.Suffix, Concatenation: true,
			KeyType: nftables.MustConcatSetType(f.Addr, nftables.TypeInetService)})
		check.Rules = append(check.Rules, netfilter.Rule{Comment: "upstreams, IPv" + f.Suffix, Exprs: netfilter.Join(
			f.Is(), netfilter.Proto(unix.IPPROTO_TCP), []expr.Any{
				f.LoadDest(netfilter.Reg1), netfilter.LoadPort(f.Second),
				&expr.Lookup{SourceRegister: netfilter.Reg1, SetName: allowedSet + f.Suffix},
				&expr.Verdict{Kind: expr.VerdictAccept}})})
	}
	reject := &expr.Reject{Type: unix.NFT_REJECT_ICMPX_UNREACH, Code: unix.NFT_REJECT_ICMPX_ADMIN_PROHIBITED}
	check.Rules = append(check.Rules,
		netfilter.Rule{Comment: "other destinations", Exprs: []expr.Any{&expr.Counter{}, reject}})
	t.Chains = []netfilter.Chain{check, {
		Name: "output", Type: nftables.ChainTypeFilter, Hook: nftables.ChainHookOutput,
		Priority: nftables.ChainPriorityFilter,
		Rules: []netfilter.Rule{{Comment: "new connections of the user", Exprs: netfilter.Join(
			netfilter.ConnState(expr.CtStateBitNEW), []expr.Any{
				&expr.Meta{Key: expr.MetaKeySKUID, Register: netfilter.Reg1},
				&expr.Cmp{Op: expr.CmpOpEq, Register: netfilter.Reg1, Data: binaryutil.NativeEndian.PutUint32(e.User)},
				&expr.Verdict{Kind: expr.VerdictGoto, Chain: check.Name}})}},
	}}
	return t
}
