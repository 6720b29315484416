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

// Table is the name of the table for packets that do not pass the hooks.
const Table = "shoal_sockets"

// The names of its sets. The family's suffix is appended.
const (
	pingSet   = "answered" // the addresses of frontends that have a backend
	othersMap = "others"   // from the address of a frontend to that of a backend
)

// tracking is what in a namespace needs connection tracking, besides the balancer's own table.
type tracking struct {
	untracked bool      // nothing
	links     [2]string // as in lb.Desired
	sctp      bool      // the kernel has SCTP, whose sockets pass no hook
	udp       bool      // lb.Desired.TrackUDP
}

func trackingOf(d lb.Desired) tracking {
	return tracking{d.Untracked, [2]string{d.TrackedLink, d.TrackedUDPLink}, hasSCTP(), d.TrackUDP}
}

// hasSCTP reports whether programs can have sockets of SCTP now. Most kernels load it when the first one is opened.
var hasSCTP = func() bool { return unix.Access("/proc/net/sctp", unix.F_OK) == nil }

// othersLayout returns the table of a namespace whose sockets the hooks balance. Its chains:
//
//	ping      answers echo requests to a frontend
//	output    sends SCTP to one backend of the frontend; only if the kernel has SCTP
//	received  does not track TCP and UDP, because nothing translates them
//	sent      does the same for what the namespace sends
//
// The last two are missing if nothing in the namespace uses connection tracking, and if everything must be tracked.
// They leave out loopback, because the tasks' name server may be behind a redirect there, and the links on which others
// need it.
func othersLayout(t tracking, trackAll bool) netfilter.Layout {
	l := othersSets()
	ping := netfilter.Chain{Name: "ping", Type: nftables.ChainTypeRoute, Hook: nftables.ChainHookOutput,
		Priority: nftables.ChainPriorityRaw}
	output := netfilter.NATChain("output", nftables.ChainHookOutput, nftables.ChainPriorityNATDest)
	for _, f := range netfilter.Families {
		ping.Rules = append(ping.Rules, pingRule(f))
		output.Rules = append(output.Rules, netfilter.Rule{Comment: "to one backend, IPv" + f.Suffix,
			Exprs: netfilter.Join(f.Is(), []expr.Any{f.LoadDest(netfilter.Reg1),
				&expr.Lookup{SourceRegister: netfilter.Reg1, DestRegister: netfilter.Reg1, IsDestRegSet: true,
					SetName: othersMap + f.Suffix},
				&expr.NAT{Type: expr.NATTypeDestNAT, Family: uint32(f.Proto), RegAddrMin: netfilter.Reg1}})})
	}
	l.Chains = append(l.Chains, ping)
	if t.sctp || trackAll { // flows are translated only while there is such a chain
		l.Chains = append(l.Chains, output)
	}
	if !trackAll && (t.sctp || t.udp || !t.untracked) {
		l.Chains = append(l.Chains,
			untracked("received", nftables.ChainHookPrerouting, expr.MetaKeyIIF, expr.MetaKeyIIFNAME, t),
			untracked("sent", nftables.ChainHookOutput, expr.MetaKeyOIF, expr.MetaKeyOIFNAME, t))
	}
	return l
}

// othersSets returns the table's layout without its chains.
func othersSets() netfilter.Layout {
	l := netfilter.Layout{Table: Table}
	for _, f := range netfilter.Families {
		l.Sets = append(l.Sets, nftables.Set{Name: pingSet + f.Suffix, KeyType: f.Addr},
			nftables.Set{Name: othersMap + f.Suffix, IsMap: true, KeyType: f.Addr, DataType: f.Addr})
	}
	return l
}

// pingRule makes an echo request to a frontend its own reply. Since the addresses change places, the kernel routes it
// again, to the sender.
func pingRule(f netfilter.Family) netfilter.Rule {
	const checksum = 2 // its offset
	write := func(register, offset uint32) expr.Any {
		return &expr.Payload{OperationType: expr.PayloadWrite, SourceRegister: register,
			Base: expr.PayloadBaseNetworkHeader, Offset: offset, Len: f.Bytes}
	}
	return netfilter.Rule{Comment: "pings, IPv" + f.Suffix, Exprs: netfilter.Join(f.IsPing(), []expr.Any{
		f.LoadDest(netfilter.Reg1), &expr.Lookup{SourceRegister: netfilter.Reg1, SetName: pingSet + f.Suffix},
		f.LoadSource(netfilter.Reg2), write(netfilter.Reg1, f.Source), write(netfilter.Reg2, f.Dest),
		&expr.Immediate{Register: netfilter.Reg1, Data: []byte{f.EchoReply, 0}},
		&expr.Payload{OperationType: expr.PayloadWrite, SourceRegister: netfilter.Reg1,
			Base: expr.PayloadBaseTransportHeader, Len: 2, CsumType: expr.CsumTypeInet, CsumOffset: checksum}})}
}

// untracked returns the chain that does not track what arrives or leaves by links other than loopback and the tracked
// ones. Every packet passes it, so TCP comes first, and ends there.
func untracked(name string, hook *nftables.ChainHook, index, link expr.MetaKey, t tracking) netfilter.Chain {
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
func (t tracking) linksFor(p lb.Protocol) []string {
	names := []string{t.links[0]}
	if p == lb.UDP {
		names = append(names, t.links[1])
	}
	return slices.DeleteFunc(names, func(name string) bool { return name == "" })
}

// othersElements returns the frontends of every port that have a backend, and with sctp one backend of each. That stays
// the same as long as it takes new flows.
func othersElements(desired lb.Desired, sctp bool) map[string][]nftables.SetElement {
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
		out[othersMap+suffix] = append(out[othersMap+suffix],
			nftables.SetElement{Key: s.Addr.AsSlice(), Val: b.Addr.AsSlice()})
	}
	return out
}

// rank orders backends in another way for each namespace (rendezvous hashing).
func rank(namespace string, backend netip.Addr) uint32 {
	h := fnv.New32a()
	h.Write(append([]byte(namespace), backend.AsSlice()...))
	return h.Sum32()
}

// applyOthers makes the namespace have that table if the hooks balance it, and returns how many objects changed. final
// is false as long as the table must still track everything.
func applyOthers(ctx context.Context, desired lb.Desired, needs tracking) (changed int, final bool, err error) {
	c, err := netfilter.Open(desired.Namespace)
	if err != nil {
		return 0, false, err
	}
	defer c.Close()
	t := netfilter.Table{Layout: netfilter.Layout{Table: Table}}
	if len(desired.Services) > 0 {
		t.Layout, t.Elements = othersLayout(needs, false), othersElements(desired, needs.sctp)
	}
	differs, err := c.Compare(ctx, t)
	var busy bool
	if err == nil && len(differs.Fixed) > 0 && len(t.Chains) > 0 {
		if busy, err = translates(desired); busy {
			t.Layout = othersLayout(needs, true)
			differs, err = c.Compare(ctx, t)
		}
	}
	if err != nil || differs.Len() == 0 {
		return 0, !busy, err
	}
	lb.ReportDrift(ctx, "write table "+t.String())
	if err := c.Write(t, differs); err != nil {
		return 0, false, fmt.Errorf("configure load balancing for protocols other than TCP and UDP in namespace %q: %w",
			desired.Namespace, err)
	}
	return 1, !busy, forgetOthers(desired)
}

// writeOthersChange writes the set elements that differ between the two states of a change.
func writeOthersChange(namespace string, change lb.Change, sctp bool) error {
	table := func(state lb.Desired) netfilter.Table {
		state.Namespace = namespace // namespaces with the same services share one change
		return netfilter.Table{Layout: othersSets(), Elements: othersElements(state, sctp)}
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

// overSockets reports whether the flow has a protocol that the hooks balance.
func overSockets(f netfilter.Flow) bool {
	return f.Protocol == unix.IPPROTO_TCP || f.Protocol == unix.IPPROTO_UDP
}

// translates reports whether there are flows to a frontend that another driver has translated, since before the hooks
// balanced. They would break if they were not tracked.
func translates(desired lb.Desired) (bool, error) {
	frontends := map[netip.Addr]bool{}
	for _, s := range desired.Services {
		frontends[s.Addr] = true
	}
	flows, err := netfilter.Flows(desired.Namespace)
	return slices.ContainsFunc(flows, func(f netfilter.Tracked) bool {
		return !f.Ended && f.Dest != f.Server && frontends[f.Dest.Addr()] && overSockets(f.Flow)
	}), err
}

// forgetOthers cuts the flows of other protocols to servers that are no longer backends of their frontend.
func forgetOthers(desired lb.Desired) error {
	backends := map[netip.Addr][]lb.Backend{}
	for _, s := range desired.Services {
		if s.Protocol == lb.Any {
			backends[s.Addr] = s.Backends
		}
	}
	_, err := netfilter.DeleteFlows(desired.Namespace, func(f netfilter.Flow) bool {
		of, balanced := backends[f.Dest.Addr()]
		return balanced && !overSockets(f) &&
			!slices.ContainsFunc(of, func(b lb.Backend) bool { return b.Addr == f.Server.Addr() })
	})
	return err
}
