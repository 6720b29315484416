//go:build linux

package hostfirewall

import (
	"net"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"shoal/dataplane/netfilter"
)

// AntiSpoofTable is the name of the table of the bridge family that drops frames which a task sends from the addresses
// of others.
const AntiSpoofTable = "shoal_ports"

// The sets of the port table. If a task comes or goes, only their elements change.
const (
	filteredPorts = "ports"   // links whose frames are checked
	portAddrs     = "sources" // link . hardware address . address; the family's suffix is appended
)

// Offsets in an Ethernet header, an ARP packet for IPv4 (RFC 826) and an ICMPv6
// message of neighbour discovery (RFC 4861).
const (
	arpSenderMAC  = 8
	arpSenderAddr = 14
	ndTarget      = 8
)

// Types of the ICMPv6 messages of neighbor discovery.
const (
	routerAdvertisement   = 134
	neighborSolicitation  = 135
	neighborAdvertisement = 136
	redirectMessage       = 137
)

// filterBridged is NF_BR_PRI_FILTER_BRIDGED, which comes before the IP filters see bridged packets.
var filterBridged = nftables.ChainPriorityRef(-200)

// antiSpoofTable returns the table that checks the frames from the ports. It is empty if there are none. A frame from a
// listed port passes only if a rule of the chain "own" accepts it: IPv4, IPv6 and ARP from the
// hardware and IP addresses of the port, and neighbour advertisements of its own
// address. Everything else is dropped and counted, whatever its protocol.
func antiSpoofTable(ports []BridgePort, entryPrefix [4]byte) netfilter.Table {
	if len(ports) == 0 {
		return netfilter.Table{Layout: netfilter.Layout{Table: AntiSpoofTable, Family: nftables.TableFamilyBridge}}
	}
	f4, f6 := netfilter.IPv4, netfilter.IPv6
	accept := []expr.Any{&expr.Verdict{Kind: expr.VerdictAccept}}
	drop := []expr.Any{&expr.Counter{}, &expr.Verdict{Kind: expr.VerdictDrop}}
	own := netfilter.Chain{Name: "own", Rules: []netfilter.Rule{
		{Comment: "IPv4 from its own addresses", Exprs: netfilter.Join(
			frameIs(unix.ETH_P_IP), sender(f4, linkSource(), f4.LoadSource(netfilter.Word6)), accept)},
		{Comment: "IPv6 from its own addresses", Exprs: netfilter.Join(
			frameIs(unix.ETH_P_IPV6), isICMPv6(expr.CmpOpNeq),
			sender(f6, linkSource(), f6.LoadSource(netfilter.Word6)), accept)},
		{Comment: "ARP for its own address", Exprs: netfilter.Join(
			frameIs(unix.ETH_P_ARP), sender(f4, linkSource(), arp(netfilter.Word6, arpSenderAddr, 4)),
			sender(f4, arp(netfilter.Reg2, arpSenderMAC, 6), arp(netfilter.Word6, arpSenderAddr, 4)), accept)},
		{Comment: "ICMPv6", Exprs: netfilter.Join(
			frameIs(unix.ETH_P_IPV6), isICMPv6(expr.CmpOpEq), sender(f6, linkSource(), f6.LoadSource(netfilter.Word6)),
			[]expr.Any{&expr.Verdict{Kind: expr.VerdictGoto, Chain: "own_icmpv6"}})},
		{Comment: "nothing else", Exprs: drop},
	}}
	icmpv6 := netfilter.Chain{Name: "own_icmpv6", Rules: []netfilter.Rule{
		{Comment: "a task is no router", Exprs: netfilter.Join(icmpv6Type(expr.CmpOpEq, routerAdvertisement), drop)},
		{Comment: "nor does it redirect", Exprs: netfilter.Join(icmpv6Type(expr.CmpOpEq, redirectMessage), drop)},
		{Comment: "all but neighbour advertisements", Exprs: netfilter.Join(
			icmpv6Type(expr.CmpOpNeq, neighborAdvertisement), accept)},
		{Comment: "advertisements of its own address", Exprs: netfilter.Join(targetIsOwn(), accept)},
		{Comment: "nothing else", Exprs: drop},
	}}
	chains := []netfilter.Chain{icmpv6}
	if entryPrefix != [4]byte{} {
		check, jump := destinationCheck(entryPrefix)
		chains, own.Rules = append(chains, check), slices.Insert(own.Rules, 0, jump)
	}
	return netfilter.Table{Elements: portElements(ports),
		Layout: netfilter.Layout{Table: AntiSpoofTable, Family: nftables.TableFamilyBridge,
			Sets: []nftables.Set{
				{Name: filteredPorts, KeyType: nftables.TypeIFName, KeyByteOrder: binaryutil.NativeEndian},
				addrSet(f4), addrSet(f6),
			},
			Chains: append(chains, own, netfilter.Chain{
				Name: "prerouting", Type: nftables.ChainTypeFilter, Hook: nftables.ChainHookPrerouting,
				Priority: filterBridged,
				Rules: append(toEntryRules(entryPrefix), netfilter.Rule{Comment: "frames of tasks", Exprs: []expr.Any{
					&expr.Meta{Key: expr.MetaKeyIIFNAME, Register: netfilter.Reg1},
					&expr.Lookup{SourceRegister: netfilter.Reg1, SetName: filteredPorts},
					&expr.Verdict{Kind: expr.VerdictGoto, Chain: own.Name}}}),
			})}}
}

// targetIsOwn matches a neighbor advertisement whose target is an address of the incoming port. A direct lookup of the
// target would work in the kernel, but Debian 12's nft lists that field as an integer, and then rejects its own
// listing. The target therefore replaces the source address during the lookup. Only a match restores the source
// address, so the caller must drop every other packet.
func targetIsOwn() []expr.Any {
	const saved = unix.NFT_REG_4 // the lookup's key occupies the first three registers
	f := netfilter.IPv6
	setSource := func(register uint32) expr.Any {
		return &expr.Payload{OperationType: expr.PayloadWrite, SourceRegister: register,
			Base: expr.PayloadBaseNetworkHeader, Offset: f.Source, Len: f.Bytes}
	}
	loadTarget := &expr.Payload{DestRegister: netfilter.Reg1, Base: expr.PayloadBaseTransportHeader, Offset: ndTarget,
		Len: f.Bytes}
	return netfilter.Join(
		frameIs(unix.ETH_P_IPV6),
		[]expr.Any{f.LoadSource(saved), loadTarget, setSource(netfilter.Reg1)},
		sender(f, linkSource(), f.LoadSource(netfilter.Word6)),
		[]expr.Any{setSource(saved)})
}

// destinationCheck returns a chain that drops every frame except multicast address resolution, and the rule that sends
// frames to that chain unless they are addressed to an entry node.
func destinationCheck(entryPrefix [4]byte) (netfilter.Chain, netfilter.Rule) {
	multicast := []expr.Any{
		&expr.Payload{DestRegister: netfilter.Reg1, Base: expr.PayloadBaseLLHeader, Len: 1},
		&expr.Bitwise{SourceRegister: netfilter.Reg1, DestRegister: netfilter.Reg1, Len: 1,
			Mask: []byte{1}, Xor: []byte{0}},
		&expr.Cmp{Op: expr.CmpOpEq, Register: netfilter.Reg1, Data: []byte{1}}}
	checkSource := []expr.Any{&expr.Verdict{Kind: expr.VerdictReturn}}
	chain := netfilter.Chain{Name: "not_to_entry", Rules: []netfilter.Rule{
		{Comment: "ARP requests", Exprs: netfilter.Join(multicast, frameIs(unix.ETH_P_ARP), checkSource)},
		{Comment: "neighbor solicitations", Exprs: netfilter.Join(multicast, frameIs(unix.ETH_P_IPV6),
			isICMPv6(expr.CmpOpEq), icmpv6Type(expr.CmpOpEq, neighborSolicitation), checkSource)},
		{Comment: "frames to other tasks", Exprs: []expr.Any{&expr.Counter{}, &expr.Verdict{Kind: expr.VerdictDrop}}},
	}}
	return chain, netfilter.Rule{Comment: "not to an entry node", Exprs: []expr.Any{
		&expr.Payload{DestRegister: netfilter.Reg1, Base: expr.PayloadBaseLLHeader, Len: 4},
		&expr.Cmp{Op: expr.CmpOpNeq, Register: netfilter.Reg1, Data: entryPrefix[:]},
		&expr.Verdict{Kind: expr.VerdictJump, Chain: chain.Name}}}
}

func addrSet(f netfilter.Family) nftables.Set {
	return nftables.Set{Name: portAddrs + f.Suffix, Concatenation: true,
		KeyType: nftables.MustConcatSetType(nftables.TypeIFName, nftables.TypeEtherAddr, f.Addr)}
}

// frameIs matches frames by their EtherType.
func frameIs(etherType uint16) []expr.Any {
	return []expr.Any{&expr.Meta{Key: expr.MetaKeyPROTOCOL, Register: netfilter.Reg1},
		&expr.Cmp{Op: expr.CmpOpEq, Register: netfilter.Reg1, Data: []byte{byte(etherType >> 8), byte(etherType)}}}
}

// isICMPv6 compares the packet's protocol with ICMPv6. It matches nothing if the packet's headers do not end in a
// protocol.
func isICMPv6(op expr.CmpOp) []expr.Any {
	return []expr.Any{netfilter.LoadProto(netfilter.Reg1),
		&expr.Cmp{Op: op, Register: netfilter.Reg1, Data: []byte{unix.IPPROTO_ICMPV6}}}
}

func icmpv6Type(op expr.CmpOp, number byte) []expr.Any {
	return []expr.Any{&expr.Payload{DestRegister: netfilter.Reg1, Base: expr.PayloadBaseTransportHeader, Len: 1},
		&expr.Cmp{Op: op, Register: netfilter.Reg1, Data: []byte{number}}}
}

func linkSource() expr.Any {
	return &expr.Payload{DestRegister: netfilter.Reg2, Base: expr.PayloadBaseLLHeader, Offset: srcMAC, Len: 6}
}

func arp(register, offset, length uint32) expr.Any {
	return &expr.Payload{DestRegister: register, Base: expr.PayloadBaseNetworkHeader, Offset: offset, Len: length}
}

// sender matches frames if the incoming port has the hardware address and the IP address that mac and addr load into
// Reg2 and Word6.
func sender(f netfilter.Family, mac, addr expr.Any) []expr.Any {
	return []expr.Any{&expr.Meta{Key: expr.MetaKeyIIFNAME, Register: netfilter.Reg1}, mac, addr,
		&expr.Lookup{SourceRegister: netfilter.Reg1, SetName: portAddrs + f.Suffix}}
}

// etherKey is the size of a hardware address in a set's key, padded to registers, in bytes.
const etherKey = 8

// portElements returns the elements of each set.
func portElements(ports []BridgePort) map[string][]nftables.SetElement {
	out := map[string][]nftables.SetElement{}
	for _, p := range ports {
		out[filteredPorts] = append(out[filteredPorts], nftables.SetElement{Key: linkKey(p.Link)})
		mac, _ := net.ParseMAC(p.MAC) // normalizePorts has parsed it
		for _, a := range p.Addrs {
			name := portAddrs + netfilter.FamilyOf(a).Suffix
			key := slices.Concat(linkKey(p.Link), mac, make([]byte, etherKey-len(mac)), a.AsSlice())
			out[name] = append(out[name], nftables.SetElement{Key: key})
		}
	}
	return out
}
