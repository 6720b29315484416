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

// floatingSet contains the floating addresses, and relayedSet the RelayedPorts. The family's suffix is appended.
const (
	floatingSet = "floating"
	relayedSet  = "relayed"
)

func checkFloating(t Firewall) error {
	if slices.Contains(t.FloatingAddrs, netip.Addr{}) || slices.ContainsFunc(t.RelayedPorts, func(p RelayedPort) bool {
		return p.Protocol.Number() == 0 || !slices.Contains(t.FloatingAddrs, p.At.Addr())
	}) {
		return fmt.Errorf("invalid floating addresses %v with the relayed ports %v: each port requires a protocol and "+
			"a valid floating address", t.FloatingAddrs, t.RelayedPorts)
	}
	return nil
}

// rejectFloating adds the chains that reject packets for the host's own sockets at floating addresses. Published ports
// never reach the input hook, because DNAT has changed their destination.
func rejectFloating(l *netfilter.Layout) {
	accept := []expr.Any{&expr.Verdict{Kind: expr.VerdictAccept}}
	input := netfilter.Chain{Name: "input", Type: nftables.ChainTypeFilter, Hook: nftables.ChainHookInput,
		Priority: hookPriority}
	// A process on the holder connects to a floating address from that same address, so its replies arrive here.
	rules := []netfilter.Rule{{Comment: "replies",
		Exprs: netfilter.Join(netfilter.ConnState(expr.CtStateBitESTABLISHED|expr.CtStateBitRELATED), accept)}}
	for _, f := range netfilter.Families {
		l.Sets = append(l.Sets, nftables.Set{Name: floatingSet + f.Suffix, KeyType: f.Addr},
			nftables.Set{Name: relayedSet + f.Suffix, Concatenation: true,
				KeyType: nftables.MustConcatSetType(f.Addr, nftables.TypeInetProto, nftables.TypeInetService)})
		input.Rules = append(input.Rules, netfilter.Rule{Comment: "floating addresses, IPv" + f.Suffix,
			Exprs: append(f.Is(), f.LoadDest(netfilter.Reg1),
				&expr.Lookup{SourceRegister: netfilter.Reg1, SetName: floatingSet + f.Suffix},
				&expr.Verdict{Kind: expr.VerdictGoto, Chain: FloatingChain})})
		rules = append(rules,
			netfilter.Rule{Comment: "ICMP, IPv" + f.Suffix, Exprs: netfilter.Join(netfilter.Proto(f.ICMP), accept)},
			netfilter.Rule{Comment: "relayed ports, IPv" + f.Suffix, Exprs: netfilter.Join(f.Is(), []expr.Any{
				f.LoadDest(netfilter.Reg1), netfilter.LoadProto(f.Second), netfilter.LoadPort(f.Third),
				&expr.Lookup{SourceRegister: netfilter.Reg1, SetName: relayedSet + f.Suffix}}, accept)})
	}
	// Every packet here has an input interface, and nft cannot load the saved form of the rule that checks for one.
	tcp, _ := netfilter.RefuseExprs()
	others := []expr.Any{&expr.Reject{Type: unix.NFT_REJECT_ICMPX_UNREACH, Code: unix.NFT_REJECT_ICMPX_PORT_UNREACH}}
	rules = append(rules, netfilter.Rule{Comment: "reject TCP", Exprs: tcp},
		netfilter.Rule{Comment: "reject other protocols", Exprs: others})
	l.Chains = append(l.Chains, netfilter.Chain{Name: FloatingChain, Rules: rules}, input)
}

// floatingSNATChains returns the chains of Firewall.FloatingSNAT. They run before masquerading, which would select an
// internal address that no network policy can list.
func floatingSNATChains(t Firewall) []netfilter.Chain {
	sources := netfilter.Chain{Name: "floating_sources"}
	for _, s := range t.FloatingSNAT {
		f := netfilter.FamilyOf(s.Floating)
		sources.Rules = append(sources.Rules, netfilter.Rule{Comment: "clients of " + s.Floating.String(),
			Exprs: append(f.Is(), &expr.Ct{Key: expr.CtKeyDST, Register: netfilter.Reg1}, equals(s.Floating.AsSlice()),
				&expr.Immediate{Register: netfilter.Reg1, Data: s.Source.AsSlice()},
				&expr.NAT{Type: expr.NATTypeSourceNAT, Family: uint32(f.Proto), RegAddrMin: netfilter.Reg1})})
	}
	var rules []netfilter.Rule
	for _, e := range t.Masquerade {
		if f := netfilter.FamilyOf(e.Source.Addr()); !e.Routed {
			rules = append(rules, netfilter.Rule{Comment: "from " + e.Source.String() + " " + e.Bridge,
				Exprs: netfilter.Join(f.Is(), f.Within(f.LoadSource(netfilter.Reg1), e.Source),
					netfilter.ConnStatus(statusDestNAT),
					[]expr.Any{&expr.Verdict{Kind: expr.VerdictJump, Chain: sources.Name}})})
		}
	}
	if len(sources.Rules) == 0 || len(rules) == 0 {
		return nil
	}
	return []netfilter.Chain{sources, ahead(
		netfilter.NATChain(FloatingChain, nftables.ChainHookPostrouting, nftables.ChainPriorityNATSource, rules...))}
}

// floatingElements adds the elements of floatingSet and relayedSet to out.
func floatingElements(t Firewall, out map[string][]nftables.SetElement) {
	for _, a := range t.FloatingAddrs {
		set := floatingSet + netfilter.FamilyOf(a).Suffix
		out[set] = append(out[set], nftables.SetElement{Key: a.AsSlice()})
	}
	for _, p := range t.RelayedPorts {
		set := relayedSet + netfilter.FamilyOf(p.At.Addr()).Suffix
		out[set] = append(out[set], nftables.SetElement{Key: addrPortKey(p.At, p.Protocol)})
	}
}
