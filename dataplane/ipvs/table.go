package ipvs

import (
	"cmp"
	"context"
	"encoding/binary"
	"hash/fnv"
	"maps"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"shoal/dataplane/lb"
	"shoal/dataplane/netfilter"
)

// Table is the name of the table that marks packets for IPVS.
const Table = "shoal_ipvs"

// The sets of the table; the family's suffix is appended.
const (
	markMap       = "mark"  // address → mark: frontends of every port
	portsSet      = "ports" // address . protocol . port: frontends of one port
	masqueradeSet = "hide"  // those of them whose service masquerades
	idleSet       = "idle"  // address: frontends of every port without a server for new flows
)

// layout returns the table without its frontends. Its chains, in the order in which packets pass them:
//
//	mark, mark_out  before IPVS: set the mark of flows to a frontend, and that of packets
//	                to a frontend of every port
//	ping            answers echo requests to a frontend, because IPVS ignores them
//	self            after IPVS: sends packets over the loopback link if the server is the client itself
//	refuse          after IPVS: refuses connections that still have a frontend as destination, because
//	                it has no server or because the flow's server is gone
//	masquerade      exists only if masquerade is true
func layout(masquerade bool, from []netip.Prefix) netfilter.Layout {
	l := netfilter.Layout{Table: Table}
	var mark, ping, refuse, idle []netfilter.Rule
	for _, f := range netfilter.Families {
		l.Sets = append(l.Sets,
			nftables.Set{Name: markMap + f.Suffix, IsMap: true, KeyType: f.Addr, DataType: nftables.TypeMark},
			portSet(portsSet+f.Suffix, f), portSet(masqueradeSet+f.Suffix, f),
			nftables.Set{Name: idleSet + f.Suffix, KeyType: f.Addr})
		idle = append(idle, idleRule(f))
		mark = append(mark, markRules(f)...)
		ping = append(ping, pingRule(f))
		refuse = append(refuse, refuseRules(f)...)
	}
	mangle := nftables.ChainPriorityMangle
	l.Chains = []netfilter.Chain{
		{Name: "mark", Type: nftables.ChainTypeFilter, Hook: nftables.ChainHookPrerouting, Priority: mangle,
			Rules: mark},
		{Name: "mark_out", Type: nftables.ChainTypeFilter, Hook: nftables.ChainHookOutput, Priority: mangle,
			Rules: append(idle, mark...)},
		{Name: "ping", Type: nftables.ChainTypeNAT, Hook: nftables.ChainHookOutput,
			Priority: nftables.ChainPriorityNATDest, Rules: ping},
		{Name: "self", Type: nftables.ChainTypeRoute, Hook: nftables.ChainHookOutput,
			Priority: nftables.ChainPriorityFilter, Rules: []netfilter.Rule{hairpinRule()}},
		{Name: "refuse", Type: nftables.ChainTypeFilter, Hook: nftables.ChainHookOutput,
			Priority: nftables.ChainPriorityFilter, Rules: refuse},
	}
	if masquerade {
		l.Chains = append(l.Chains, netfilter.Chain{
			Name: "masquerade", Type: nftables.ChainTypeNAT, Hook: nftables.ChainHookPostrouting,
			Priority: nftables.ChainPriorityNATSource,
			Rules:    netfilter.MasqueradeRules(netfilter.MarkBalancedIPVS, netfilter.MarkMasquerade, from),
		})
	}
	return l
}

func portSet(name string, f netfilter.Family) nftables.Set {
	return nftables.Set{Name: name, Concatenation: true,
		KeyType: nftables.MustConcatSetType(f.Addr, nftables.TypeInetProto, nftables.TypeInetService)}
}

// lookupMark loads the mark of a frontend of every port into the first register. The rule ends if the packet is for
// no such frontend.
func lookupMark(f netfilter.Family) []expr.Any {
	return netfilter.Join(f.Is(), []expr.Any{f.LoadDest(netfilter.Reg1),
		&expr.Lookup{SourceRegister: netfilter.Reg1, DestRegister: netfilter.Reg1, IsDestRegSet: true,
			SetName: markMap + f.Suffix}})
}

// lookupPort ends the rule unless the packet is for a frontend in the set.
func lookupPort(f netfilter.Family, set string) []expr.Any {
	return netfilter.Join(f.Is(), []expr.Any{
		f.LoadDest(netfilter.Reg1), netfilter.LoadProto(f.Second), netfilter.LoadPort(f.Third),
		&expr.Lookup{SourceRegister: netfilter.Reg1, SetName: set + f.Suffix}})
}

// markRules returns the rules that set marks. Packets to a frontend of one port get no packet mark, because IPVS
// looks for marks first and would choose the frontend of every port of the same address.
func markRules(f netfilter.Family) []netfilter.Rule {
	return []netfilter.Rule{
		{Comment: "fronts that hide their clients, IPv" + f.Suffix, Exprs: netfilter.Join(
			lookupPort(f, masqueradeSet), netfilter.SetConnMark(netfilter.MarkMasquerade))},
		{Comment: "fronts of one port, IPv" + f.Suffix, Exprs: netfilter.Join(
			lookupPort(f, portsSet), netfilter.SetConnMark(netfilter.MarkBalancedIPVS),
			[]expr.Any{&expr.Verdict{Kind: expr.VerdictAccept}})},
		{Comment: "fronts of every port, IPv" + f.Suffix, Exprs: netfilter.Join(lookupMark(f), []expr.Any{
			&expr.Meta{Key: expr.MetaKeyMARK, Register: netfilter.Reg1, SourceRegister: true}},
			netfilter.SetConnMark(netfilter.MarkBalancedIPVS))},
	}
}

// idleRule keeps datagrams from IPVS if their frontend has no server for new flows, unless they belong to a flow that
// IPVS already has. IPVS would drop them in such a way that the sender's call fails, see netfilter.RefuseExprs.
func idleRule(f netfilter.Family) netfilter.Rule {
	return netfilter.Rule{Comment: "datagrams for nobody, IPv" + f.Suffix, Exprs: netfilter.Join(
		netfilter.Proto(unix.IPPROTO_UDP), netfilter.ConnMarkUnset(netfilter.MarkBalancedIPVS), f.Is(), []expr.Any{
			f.LoadDest(netfilter.Reg1), &expr.Lookup{SourceRegister: netfilter.Reg1, SetName: idleSet + f.Suffix},
			&expr.Verdict{Kind: expr.VerdictAccept}})}
}

// hairpinRule changes the mark of packets that IPVS sends to the namespace itself. IPVS leaves them on the route to the
// frontend, and a changed mark in a chain of type route makes the kernel look up the route again.
func hairpinRule() netfilter.Rule {
	return netfilter.Rule{Comment: "calls to oneself", Exprs: netfilter.Join(
		netfilter.Interface(expr.MetaKeyOIFNAME, expr.CmpOpNeq, "lo"), netfilter.ConnMark(netfilter.MarkBalancedIPVS),
		netfilter.DestinationIsLocal(), []expr.Any{
			&expr.Meta{Key: expr.MetaKeyMARK, Register: netfilter.Reg1},
			&expr.Bitwise{SourceRegister: netfilter.Reg1, DestRegister: netfilter.Reg1, Len: 4,
				Mask: binaryutil.NativeEndian.PutUint32(netfilter.MarkAddrMask),
				Xor:  binaryutil.NativeEndian.PutUint32(netfilter.MarkHairpin)},
			&expr.Meta{Key: expr.MetaKeyMARK, Register: netfilter.Reg1, SourceRegister: true}})}
}

func pingRule(f netfilter.Family) netfilter.Rule {
	return netfilter.Rule{Comment: "pings of fronts, IPv" + f.Suffix, Exprs: netfilter.Join(
		f.IsPing(), lookupMark(f), []expr.Any{&expr.Redir{}})}
}

func refuseRules(f netfilter.Family) []netfilter.Rule {
	tcp, _ := netfilter.RefuseExprs()
	return []netfilter.Rule{
		{Comment: "one port, tcp, IPv" + f.Suffix, Exprs: netfilter.Join(lookupPort(f, portsSet), tcp)},
		{Comment: "every port, tcp, IPv" + f.Suffix, Exprs: netfilter.Join(lookupMark(f), tcp)},
	}
}

// frontends is the content of the table. marks has the mark of each frontend of every port. ports has the frontends
// of one port, with true for those that masquerade. idle has the frontends of every port without a server for new
// flows. names has their services' names, for display.
type frontends struct {
	marks map[netip.Addr]uint32
	ports map[lb.Frontend]bool
	idle  map[netip.Addr]bool
	names map[lb.Frontend]string
}

func newFrontends() frontends {
	return frontends{marks: map[netip.Addr]uint32{}, ports: map[lb.Frontend]bool{}, idle: map[netip.Addr]bool{},
		names: map[lb.Frontend]string{}}
}

func (f frontends) equal(g frontends) bool {
	return maps.Equal(f.marks, g.marks) && maps.Equal(f.ports, g.ports) && maps.Equal(f.idle, g.idle)
}

// desiredFrontends returns the frontends of a desired state. Marks in use are kept. A new mark is the hash of the
// address, or the next free one if that is taken.
func desiredFrontends(d lb.Desired, have frontends) frontends {
	out := newFrontends()
	taken := map[uint32]bool{0: true}
	for _, s := range d.Services {
		out.names[s.Frontend] = s.Name
		if s.Protocol == lb.Any && len(s.Eligible()) == 0 {
			out.idle[s.Addr] = true
		}
		if s.Protocol != lb.Any {
			out.ports[s.Frontend] = s.Masquerade
		} else if m, ok := have.marks[s.Addr]; ok && !taken[m] {
			out.marks[s.Addr], taken[m] = m, true
		}
	}
	for _, s := range d.Services {
		if _, ok := out.marks[s.Addr]; ok || s.Protocol != lb.Any {
			continue
		}
		m := hashMark(s.Addr)
		for taken[m] {
			m = (m + 1) & netfilter.MarkAddrMask
		}
		out.marks[s.Addr], taken[m] = m, true
	}
	return out
}

func hashMark(a netip.Addr) uint32 {
	h := fnv.New32a()
	h.Write(a.AsSlice())
	return h.Sum32() & netfilter.MarkAddrMask
}

// writeTable makes the table hold the frontends, in one transaction, and deletes it if there are none. If the rules
// stay the same, it changes only elements, so that packets to other frontends do not meet the change.
func (k *kernel) writeTable(ctx context.Context, f frontends, from []netip.Prefix) error {
	t := netfilter.Table{Layout: netfilter.Layout{Table: Table}}
	if len(f.marks)+len(f.ports)+len(from) > 0 {
		t = netfilter.Table{Layout: layout(f.masquerades() || len(from) > 0, from), Elements: f.elements()}
	}
	differs, err := k.nf.Compare(ctx, t)
	if err != nil {
		return err
	}
	return k.nf.Write(t, differs)
}

// elements returns the elements of each of the table's sets.
func (f frontends) elements() map[string][]nftables.SetElement {
	out := map[string][]nftables.SetElement{}
	for _, a := range slices.SortedFunc(maps.Keys(f.marks), netip.Addr.Compare) {
		name := markMap + netfilter.FamilyOf(a).Suffix
		out[name] = append(out[name], nftables.SetElement{Key: a.AsSlice(),
			Val:     binaryutil.NativeEndian.PutUint32(f.marks[a]),
			Comment: netfilter.ClipComment(f.names[lb.Frontend{Addr: a}])})
	}
	for _, front := range slices.SortedFunc(maps.Keys(f.ports), compareFrontends) {
		name := portsSet + netfilter.FamilyOf(front.Addr).Suffix
		out[name] = append(out[name], nftables.SetElement{
			Key: frontendKey(front), Comment: netfilter.ClipComment(f.names[front])})
		if f.ports[front] {
			name = masqueradeSet + netfilter.FamilyOf(front.Addr).Suffix
			out[name] = append(out[name], nftables.SetElement{Key: frontendKey(front)})
		}
	}
	for _, a := range slices.SortedFunc(maps.Keys(f.idle), netip.Addr.Compare) {
		name := idleSet + netfilter.FamilyOf(a).Suffix
		out[name] = append(out[name], nftables.SetElement{Key: a.AsSlice()})
	}
	return out
}

// frontendKey returns the key of a frontend of one port.
func frontendKey(front lb.Frontend) []byte {
	key := append(front.Addr.AsSlice(), netfilter.ProtoKey(front.Protocol.Number())...)
	return append(key, netfilter.PortKey(front.Port)...)
}

// masquerades reports whether any frontend masquerades.
func (f frontends) masquerades() bool {
	for _, hides := range f.ports {
		if hides {
			return true
		}
	}
	return false
}

func compareFrontends(a, b lb.Frontend) int {
	return cmp.Or(a.Addr.Compare(b.Addr), cmp.Compare(a.Port, b.Port), cmp.Compare(a.Protocol, b.Protocol))
}

// readTable returns the table's frontends, and the clients that are always masqueraded. If a part of the table is
// damaged, sound is false and there are no frontends.
func (k *kernel) readTable(ctx context.Context) (f frontends, from []netip.Prefix, exists, sound bool, err error) {
	f = newFrontends()
	have, err := k.nf.Read(ctx, netfilter.Layout{Table: Table})
	if err != nil || !have.Exists {
		return f, nil, have.Exists, false, err
	}
	for _, family := range netfilter.Families {
		for _, name := range []string{markMap, portsSet, masqueradeSet, idleSet} {
			for _, e := range have.Elements[name+family.Suffix] {
				f.add(family, e, name)
			}
		}
	}
	from = have.MasqueradeSources()
	want := netfilter.Table{Layout: layout(f.masquerades() || len(from) > 0, from)}
	if len(netfilter.Compare(have, want).Fixed) > 0 {
		return newFrontends(), nil, true, false, nil
	}
	return f, from, true, true, nil
}

// add adds one element of the set with that name, without the family's suffix: an address, which in the map of marks
// has a mark, or an address, protocol and port.
func (f frontends) add(family netfilter.Family, e nftables.SetElement, set string) {
	if len(e.Key) < int(family.Bytes) {
		return
	}
	a, _ := netip.AddrFromSlice(e.Key[:family.Bytes])
	front := lb.Frontend{Addr: a}
	if len(e.Key) == int(family.Bytes)+8 {
		front.Protocol = lb.ProtocolOf(e.Key[family.Bytes])
		front.Port = binary.BigEndian.Uint16(e.Key[family.Bytes+4:])
	}
	switch set {
	case markMap:
		if len(e.Val) == 4 {
			f.marks[a] = binaryutil.NativeEndian.Uint32(e.Val)
		}
		f.names[front] = e.Comment
	case portsSet:
		f.ports[front] = false
		f.names[front] = e.Comment
	case masqueradeSet:
		f.ports[front] = true
	default:
		f.idle[a] = true
	}
}
