package nft

import (
	"net/netip"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"

	"shoal/dataplane/lb"
	"shoal/dataplane/netfilter"
)

// Table is the name of the table that balances.
const Table = "shoal_lb"

// The maps from frontends to service chains, one of each per family: frontends of one
// port, then frontends of every port. The family's suffix is appended.
const (
	portFrontends = "port"
	anyFrontends  = "any"
)

// wholeTable returns the table that balances a desired state, which is in canonical form.
func wholeTable(desired lb.Desired) netfilter.Table {
	_, sets := slotMaps(nil, desired.Services, nil)
	return newTable(desired, desired, sets)
}

// changedTables returns the table before and after a change from last to desired. Both tables omit the services and
// slot maps that the change does not affect.
func changedTables(last, desired lb.Desired, c lb.Change) (before, after netfilter.Table) {
	had, has := slotMaps(c.Before.Services, c.After.Services, desired.Services)
	return newTable(last, c.Before, had), newTable(desired, c.After, has)
}

// newTable returns the table that balances the desired state, with only the given slot maps and the services of part,
// which is in canonical form.
func newTable(desired, part lb.Desired, slotMaps []nftables.Set) netfilter.Table {
	masquerades := desired.Masquerades()
	if len(desired.Services) == 0 && !masquerades {
		return netfilter.Table{Layout: netfilter.Layout{Table: Table}}
	}
	t := netfilter.Table{Layout: layout(masquerades, part.MasqueradeFrom),
		Elements: map[string][]nftables.SetElement{}}
	t.Sets = append(t.Sets, slotMaps...)
	for _, s := range part.Services {
		addService(&t, part.Namespace, *s)
	}
	return t
}

// addService adds a service's chain, its backends, and the element that leads its frontend to the chain.
func addService(t *netfilter.Table, namespace string, s lb.Service) {
	add := func(set string, elements ...nftables.SetElement) {
		t.Elements[set] = append(t.Elements[set], elements...)
	}
	slots := slotElements(namespace, s)
	t.Chains = append(t.Chains, netfilter.Chain{Name: objectName(s.Frontend), Rules: rules(s, len(slots))})
	add(slotMapName(s.Frontend), slots...)
	add(frontendMap(s.Frontend), frontendElement(s.Frontend))
	add(frontendMap(s.Frontend)+weightsSuffix, weightElements(s)...)
	if s.Sticky > 0 {
		kept, slots, server := stickySets(s.Frontend)
		t.Sets = append(t.Sets, kept, slots, server)
		t.Elements[slots.Name], t.Elements[server.Name] = stickyElements(s)
	}
}

// layout returns the table without its services. If masquerade is true, it has the rules that masquerade; from lists
// the clients that are always masqueraded.
func layout(masquerade bool, from []netip.Prefix) netfilter.Layout {
	l := netfilter.Layout{Table: Table}
	front := netfilter.Chain{Name: "fronts"}
	for _, f := range netfilter.Families {
		l.Sets = append(l.Sets,
			verdictMap(portFrontends+f.Suffix, f.Addr, nftables.TypeInetProto, nftables.TypeInetService),
			verdictMap(anyFrontends+f.Suffix, f.Addr))
		l.Sets = append(l.Sets, weightMaps(f)...)
		front.Rules = append(front.Rules,
			netfilter.Rule{Comment: "fronts of one port, IPv" + f.Suffix, Exprs: netfilter.Join(f.Is(), []expr.Any{
				f.LoadDest(netfilter.Reg1), netfilter.LoadProto(f.Second), netfilter.LoadPort(f.Third),
				&expr.Lookup{SourceRegister: netfilter.Reg1, SetName: portFrontends + f.Suffix, IsDestRegSet: true}})},
			netfilter.Rule{Comment: "fronts of every port, IPv" + f.Suffix, Exprs: netfilter.Join(f.Is(), []expr.Any{
				f.LoadDest(netfilter.Reg1),
				&expr.Lookup{SourceRegister: netfilter.Reg1, SetName: anyFrontends + f.Suffix, IsDestRegSet: true}})})
	}
	// The state is tested because the kernel tracks flows, and translates those that it tracks, only while some rule
	// asks for it. The services' rules may all be refusals.
	jump := netfilter.Rule{Comment: "balance", Exprs: netfilter.Join(netfilter.ConnState(expr.CtStateBitNEW),
		[]expr.Any{&expr.Verdict{Kind: expr.VerdictJump, Chain: front.Name}})}
	l.Chains = append(l.Chains, front,
		netfilter.NATChain("prerouting", nftables.ChainHookPrerouting, nftables.ChainPriorityNATDest, jump),
		netfilter.NATChain("output", nftables.ChainHookOutput, nftables.ChainPriorityNATDest, jump))
	if masquerade {
		l.Chains = append(l.Chains, netfilter.NATChain("postrouting", nftables.ChainHookPostrouting,
			nftables.ChainPriorityNATSource,
			netfilter.MasqueradeRules(netfilter.MarkBalancedNFT, netfilter.MarkMasquerade, from)...))
	}
	return l
}

func verdictMap(name string, key ...nftables.SetDatatype) nftables.Set {
	return nftables.Set{Name: name, IsMap: true, Concatenation: len(key) > 1,
		KeyType: nftables.MustConcatSetType(key...), DataType: nftables.TypeVerdict}
}
