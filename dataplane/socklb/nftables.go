package socklb

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"shoal/dataplane/lb"
	"shoal/dataplane/netfilter"
)

// Table is the name of the nftables table for packets that bypass the socket hooks.
const Table = "shoal_sockets"

// The names of the table's sets, without the suffix for the address family.
const (
	pingSet    = "answered" // the addresses of frontends that have a backend
	backendMap = "others"   // maps a frontend address to a backend address
)

// conntrackNeeds describes what requires connection tracking in a namespace.
type conntrackNeeds struct {
	untracked bool      // lb.Desired.Untracked: nothing outside this driver uses conntrack
	links     [2]string // lb.Desired.TrackedLink and TrackedUDPLink
	sctp      bool      // the kernel has SCTP, whose sockets bypass the hooks
	udp       bool      // lb.Desired.TrackUDP
}

func conntrackNeedsOf(d lb.Desired) conntrackNeeds {
	return conntrackNeeds{d.Untracked, [2]string{d.TrackedLink, d.TrackedUDPLink}, hasSCTP(), d.TrackUDP}
}

// hasSCTP reports whether applications can currently have SCTP sockets. Most kernels load the SCTP module when the
// first socket is opened.
var hasSCTP = func() bool { return unix.Access("/proc/net/sctp", unix.F_OK) == nil }

// nftLayout returns the table for a load-balanced namespace. It has these chains:
//
//	ping      replies to echo requests for a frontend
//	output    DNATs SCTP to one backend of the frontend, if the kernel has SCTP
//	received  disables conntrack for incoming TCP and UDP, because they need no NAT
//	sent      does the same for outgoing packets
//
// The last two chains are omitted if nothing in the namespace uses conntrack, or if trackAll is set. They exempt the
// loopback interface, because the task's DNS server may be behind a redirect there, and the links in t.
func nftLayout(t conntrackNeeds, trackAll bool) netfilter.Layout {
	l := nftSets()
	ping := netfilter.Chain{Name: "ping", Type: nftables.ChainTypeRoute, Hook: nftables.ChainHookOutput,
		Priority: nftables.ChainPriorityRaw}
	output := netfilter.NATChain("output", nftables.ChainHookOutput, nftables.ChainPriorityNATDest)
	for _, f := range netfilter.Families {
		ping.Rules = append(ping.Rules, pingRule(f))
		output.Rules = append(output.Rules, netfilter.Rule{Comment: "to one backend, IPv" + f.Suffix,
			Exprs: netfilter.Join(f.Is(), []expr.Any{f.LoadDest(netfilter.Reg1),
				&expr.Lookup{SourceRegister: netfilter.Reg1, DestRegister: netfilter.Reg1, IsDestRegSet: true,
					SetName: backendMap + f.Suffix},
				&expr.NAT{Type: expr.NATTypeDestNAT, Family: uint32(f.Proto), RegAddrMin: netfilter.Reg1}})})
	}
	l.Chains = append(l.Chains, ping)
	if t.sctp || trackAll { // existing flows keep their NAT only while a NAT chain exists
		l.Chains = append(l.Chains, output)
	}
	if !trackAll && (t.sctp || t.udp || !t.untracked) {
		l.Chains = append(l.Chains,
			notrackChain("received", nftables.ChainHookPrerouting, expr.MetaKeyIIF, expr.MetaKeyIIFNAME, t),
			notrackChain("sent", nftables.ChainHookOutput, expr.MetaKeyOIF, expr.MetaKeyOIFNAME, t))
	}
	return l
}

// othersSets returns the table's layout without its chains.
func nftSets() netfilter.Layout {
	l := netfilter.Layout{Table: Table}
	for _, f := range netfilter.Families {
		l.Sets = append(l.Sets, nftables.Set{Name: pingSet + f.Suffix, KeyType: f.Addr},
			nftables.Set{Name: backendMap + f.Suffix, IsMap: true, KeyType: f.Addr, DataType: f.Addr})
	}
	return l
}

// pingRule turns an echo request for a frontend into its reply. It swaps the addresses, so the kernel reroutes the
// packet to the sender.
func pingRule(f netfilter.Family) netfilter.Rule {
	const checksumOffset = 2
	write := func(register, offset uint32) expr.Any {
		return &expr.Payload{OperationType: expr.PayloadWrite, SourceRegister: register,
			Base: expr.PayloadBaseNetworkHeader, Offset: offset, Len: f.Bytes}
	}
	return netfilter.Rule{Comment: "pings, IPv" + f.Suffix, Exprs: netfilter.Join(f.IsPing(), []expr.Any{
		f.LoadDest(netfilter.Reg1), &expr.Lookup{SourceRegister: netfilter.Reg1, SetName: pingSet + f.Suffix},
		f.LoadSource(netfilter.Reg2), write(netfilter.Reg1, f.Source), write(netfilter.Reg2, f.Dest),
		&expr.Immediate{Register: netfilter.Reg1, Data: []byte{f.EchoReply, 0}},
		&expr.Payload{OperationType: expr.PayloadWrite, SourceRegister: netfilter.Reg1,
			Base: expr.PayloadBaseTransportHeader, Len: 2, CsumType: expr.CsumTypeInet, CsumOffset: checksumOffset}})}
}

// notrackChain returns a chain that disables conntrack on all links except for loopback and the tracked links. Every
// packet traverses the chain, so the rule for TCP comes first and ends the traversal.
func notrackChain(name string, hook *nftables.ChainHook, index, link expr.MetaKey, t conntrackNeeds) netfilter.Chain {
	c := netfilter.Chain{Name: name, Type: nftables.ChainTypeFilter, Hook: hook, Priority: nftables.ChainPriorityRaw}
	for _, p := range []lb.Protocol{lb.TCP, lb.UDP} {
		if p == lb.UDP && t.udp {
			continue
		}
		match := netfilter.Join(netfilter.Proto(p.Number()), netfilter.NotLoopback(index))
		for _, name := range t.linksFor(p) {
			match = append(match, netfilter.Interface(link, expr.CmpOpNeq, name)...)
		}
		c.Rules = append(c.Rules, netfilter.Rule{Comment: string(p),
			Exprs: append(match, &expr.Notrack{}, &expr.Verdict{Kind: expr.VerdictAccept})})
	}
	return c
}

// linksFor returns the names of the links on which the protocol is tracked, besides loopback.
func (t conntrackNeeds) linksFor(p lb.Protocol) []string {
	names := []string{t.links[0]}
	if p == lb.UDP {
		names = append(names, t.links[1])
	}
	return slices.DeleteFunc(names, func(name string) bool { return name == "" })
}

// nftElements returns the set elements for the all-ports frontends that have a backend. With sctp, it also selects one
// backend for each frontend. The selection is stable as long as that backend accepts new flows.
func nftElements(desired lb.Desired, sctp bool) map[string][]nftables.SetElement {
	out := map[string][]nftables.SetElement{}
	for _, s := range desired.Services {
		eligible := s.Eligible()
		if s.Protocol != lb.Any || len(eligible) == 0 {
			continue
		}
		suffix := netfilter.FamilyOf(s.Addr).Suffix
		out[pingSet+suffix] = append(out[pingSet+suffix], nftables.SetElement{Key: s.Addr.AsSlice()})
		if !sctp {
			continue
		}
		b := slices.MaxFunc(eligible, func(a, b lb.Backend) int {
			return int(rank(desired.Namespace, a.Addr)) - int(rank(desired.Namespace, b.Addr))
		})
		out[backendMap+suffix] = append(out[backendMap+suffix],
			nftables.SetElement{Key: s.Addr.AsSlice(), Val: b.Addr.AsSlice()})
	}
	return out
}

// rank orders backends differently for each namespace (rendezvous hashing).
func rank(namespace string, backend netip.Addr) uint32 {
	h := fnv.New32a()
	h.Write(append([]byte(namespace), backend.AsSlice()...))
	return h.Sum32()
}

// applyNFT reconciles the nftables table, or deletes it if there are no services. It returns how many objects changed.
// settled is false while the table must track everything, because flows from another driver still need NAT.
func applyNFT(ctx context.Context, desired lb.Desired, needs conntrackNeeds) (changed int, settled bool, err error) {
	c, err := netfilter.Open(desired.Namespace)
	if err != nil {
		return 0, false, err
	}
	defer c.Close()
	t := netfilter.Table{Layout: netfilter.Layout{Table: Table}}
	if len(desired.Services) > 0 {
		t.Layout, t.Elements = nftLayout(needs, false), nftElements(desired, needs.sctp)
	}
	differs, err := c.Compare(ctx, t)
	var needsNAT bool
	if err == nil && len(differs.Fixed) > 0 && len(t.Chains) > 0 {
		needsNAT, err = hasNATFlows(desired)
		if needsNAT {
			t.Layout = nftLayout(needs, true)
			differs, err = c.Compare(ctx, t)
		}
	}
	if err != nil || differs.Len() == 0 {
		return 0, !needsNAT, err
	}
	lb.ReportDrift(ctx, "write table "+t.String())
	if err := c.Write(t, differs); err != nil {
		return 0, false, fmt.Errorf("configure load balancing for protocols other than TCP and UDP in namespace %q: %w",
			desired.Namespace, err)
	}
	return 1, !needsNAT, deleteStaleNFTFlows(desired)
}

// writeOthersChange writes the set elements that differ between the two states of a change.
func writeNFTChange(namespace string, change lb.Change, sctp bool) error {
	table := func(state lb.Desired) netfilter.Table {
		state.Namespace = namespace // namespaces with the same services share one change
		return netfilter.Table{Layout: nftSets(), Elements: nftElements(state, sctp)}
	}
	after := table(change.After)
	differs := netfilter.Compare(table(change.Before), after)
	if differs.Len() == 0 {
		return nil
	}
	c, err := netfilter.Open(namespace)
	if err != nil {
		return err
	}
	return errors.Join(c.Write(after, differs), c.Close())
}

// removesBackend reports whether one of the operations removes a backend from a service.
func removesBackend(ops []lb.Op) bool {
	return slices.ContainsFunc(ops, func(op lb.Op) bool { return op.Kind == lb.RemoveBackend })
}

func isTCPOrUDP(f netfilter.Flow) bool {
	return f.Protocol == unix.IPPROTO_TCP || f.Protocol == unix.IPPROTO_UDP
}

// hasNATFlows reports whether a previous driver has left open flows to a frontend that depend on NAT. They would break
// without conntrack.
func hasNATFlows(desired lb.Desired) (bool, error) {
	frontends := map[netip.Addr]bool{}
	for _, s := range desired.Services {
		frontends[s.Addr] = true
	}
	flows, err := netfilter.Flows(desired.Namespace)
	return slices.ContainsFunc(flows, func(f netfilter.Tracked) bool {
		return !f.Ended && f.Dest != f.Server && frontends[f.Dest.Addr()] && isTCPOrUDP(f.Flow)
	}), err
}

// deleteStaleNFTFlows deletes the conntrack entries of flows to removed backends, for protocols other than TCP and UDP.
func deleteStaleNFTFlows(desired lb.Desired) error {
	backends := map[netip.Addr][]lb.Backend{}
	for _, s := range desired.Services {
		if s.Protocol == lb.Any {
			backends[s.Addr] = s.Backends
		}
	}
	_, err := netfilter.DeleteFlows(desired.Namespace, func(f netfilter.Flow) bool {
		current, balanced := backends[f.Dest.Addr()]
		return balanced && !isTCPOrUDP(f) &&
			!slices.ContainsFunc(current, func(b lb.Backend) bool { return b.Addr == f.Server.Addr() })
	})
	return err
}
