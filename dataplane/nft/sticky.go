package nft

import (
	"hash/fnv"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"shoal/dataplane/lb"
	"shoal/dataplane/netfilter"
)

// Suffixes of the maps that a sticky service has besides its slot map. Each server has a number that stays the same
// while others come and go; the flow's mark holds it while the rules look for the server. The rules themselves fill
// the map from clients to servers, and a change of the service never empties it. An entry counts only while the
// server's number is in the map of servers that take new flows, so entries need no cleanup when a server goes.
const (
	keptSuffix   = "-kept"   // client → mark of its server
	slotsSuffix  = "-slots"  // slot → mark
	serverSuffix = "-server" // mark → server that takes new flows
)

// clientsMax is the number of clients that are remembered for one frontend. Further clients are balanced anew with
// each flow.
const clientsMax = 1 << 16

// opDelete is NFT_DYNSET_OP_DELETE of linux/netfilter/nf_tables.h.
const opDelete = 2

// stickySets returns the additional maps of a sticky service. Only the rules may change the elements of kept.
func stickySets(front lb.Frontend) (kept, slots, server nftables.Set) {
	name := objectName(front)
	f := netfilter.FamilyOf(front.Addr)
	kept = nftables.Set{Name: name + keptSuffix, IsMap: true, KeyType: f.Addr, DataType: nftables.TypeMark,
		HasTimeout: true, Dynamic: true, Size: clientsMax}
	slots = nftables.Set{Name: name + slotsSuffix, IsMap: true, KeyType: nftables.TypeMark,
		KeyByteOrder: binaryutil.NativeEndian, DataType: nftables.TypeMark}
	server = nftables.Set{Name: name + serverSuffix, IsMap: true, KeyType: nftables.TypeMark,
		KeyByteOrder: binaryutil.NativeEndian, DataType: serverType(front)}
	return kept, slots, server
}

// serverMarks returns the mark of each server: the bits that all flows of the service have, and a hash of the server,
// or the next free number if the hash is taken.
func serverMarks(s lb.Service) map[string]uint32 {
	out, taken := map[string]uint32{}, map[uint32]bool{}
	for _, b := range s.Backends {
		value := serverValue(b)
		h := fnv.New32a()
		h.Write(value)
		n := h.Sum32() & netfilter.MarkServerMask
		for taken[n] {
			n = (n + 1) & netfilter.MarkServerMask
		}
		out[string(value)], taken[n] = n|markOf(s), true
	}
	return out
}

// stickyElements returns the elements of the maps of slots and of servers.
func stickyElements(s lb.Service) (slots, servers []nftables.SetElement) {
	marks := serverMarks(s)
	mark := func(b lb.Backend) []byte { return binaryutil.NativeEndian.PutUint32(marks[string(serverValue(b))]) }
	for i, b := range s.Slots() {
		slots = append(slots, nftables.SetElement{Key: binaryutil.NativeEndian.PutUint32(uint32(i)), Val: mark(b)})
	}
	for _, b := range s.Eligible() {
		servers = append(servers, nftables.SetElement{Key: mark(b), Val: serverValue(b),
			Comment: netfilter.ClipComment(b.Task)})
	}
	return slots, servers
}

// stickyRules returns the rules that pick a server in a sticky service. Each rule ends at the first lookup that finds
// nothing:
//
//	a known client goes to its server, and its entry lives longer
//	if that server takes no new flows, the client's entry is deleted
//	a new client gets a server and an entry
//	if there is no room for an entry, the client still goes to the server that was picked
//	if a change interfered, the client goes to the next server by round robin
func stickyRules(s lb.Service, slots int) []netfilter.Rule {
	kept, picks, server := stickySets(s.Frontend)
	f := netfilter.FamilyOf(s.Addr)
	mark := func(register uint32) expr.Any { return &expr.Ct{Key: expr.CtKeyMARK, Register: register} }
	lookup := func(set nftables.Set) expr.Any {
		return &expr.Lookup{SourceRegister: netfilter.Reg1, DestRegister: netfilter.Reg1, IsDestRegSet: true,
			SetName: set.Name}
	}
	setMark := &expr.Ct{Key: expr.CtKeyMARK, Register: netfilter.Reg1, SourceRegister: true}
	client := append(f.Is(), f.LoadSource(netfilter.Reg1))
	dynamic := func(operation uint32) []expr.Any {
		e := &expr.Dynset{SrcRegKey: netfilter.Reg1, SrcRegData: netfilter.Reg2, SetName: kept.Name,
			Operation: operation}
		if operation == unix.NFT_DYNSET_OP_UPDATE {
			e.Timeout = s.Sticky
		}
		return netfilter.Join(client, []expr.Any{mark(netfilter.Reg2), e})
	}
	remember, forget := dynamic(unix.NFT_DYNSET_OP_UPDATE), dynamic(opDelete)
	send := netfilter.Join([]expr.Any{mark(netfilter.Reg1), lookup(server)}, dnatToServer(s))
	return []netfilter.Rule{
		{Comment: describe(s), Exprs: netfilter.Join(client, []expr.Any{lookup(kept), setMark}, remember, send)},
		{Comment: "its server takes nothing new", Exprs: forget},
		{Comment: "whoever comes", Exprs: netfilter.Join(pickSlot(f, s.Algorithm, 0, slots),
			[]expr.Any{lookup(picks), setMark}, remember, send)},
		{Comment: "whoever cannot be remembered", Exprs: send},
		{Comment: fallbackComment, Exprs: netfilter.Join(pickSlot(f, lb.RoundRobin, 0, slots),
			[]expr.Any{lookup(picks), setMark}, send)},
	}
}
