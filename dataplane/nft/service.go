package nft

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"strings"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"shoal/dataplane/lb"
	"shoal/dataplane/netfilter"
)

// servicePrefix starts the names of a service's objects; the frontend follows. Such names are readable, limited in
// length (address, protocol, port), and can be computed from the frontend alone.
const servicePrefix = "svc-"

// objectName returns the name of a frontend's chain.
func objectName(f lb.Frontend) string {
	name := servicePrefix + f.Addr.String()
	if f.Protocol != lb.Any {
		name += fmt.Sprintf("-%s-%d", f.Protocol, f.Port)
	}
	return strings.ReplaceAll(name, ":", "_")
}

// frontendMap returns the name of the map that has the frontend as an element.
func frontendMap(f lb.Frontend) string {
	if f.Protocol == lb.Any {
		return anyFrontends + netfilter.FamilyOf(f.Addr).Suffix
	}
	return portFrontends + netfilter.FamilyOf(f.Addr).Suffix
}

// frontendKey returns the frontend's key in its frontend map.
func frontendKey(f lb.Frontend) []byte {
	key := f.Addr.AsSlice()
	if f.Protocol != lb.Any {
		key = append(append(key, netfilter.ProtoKey(f.Protocol.Number())...), netfilter.PortKey(f.Port)...)
	}
	return key
}

// frontendElement returns the element that leads a frontend to its chain.
func frontendElement(f lb.Frontend) nftables.SetElement {
	return nftables.SetElement{Key: frontendKey(f),
		VerdictData: &expr.Verdict{Kind: expr.VerdictGoto, Chain: objectName(f)}}
}

// parseFrontend is the inverse of frontendKey.
func parseFrontend(f netfilter.Family, key []byte) (lb.Frontend, bool) {
	if len(key) != int(f.Bytes) && len(key) != int(f.Bytes)+8 {
		return lb.Frontend{}, false
	}
	addr, ok := netip.AddrFromSlice(key[:f.Bytes])
	if !ok || len(key) == int(f.Bytes) {
		return lb.Frontend{Addr: addr}, ok
	}
	rest := key[f.Bytes:]
	front := lb.Frontend{Addr: addr, Protocol: lb.ProtocolOf(rest[0]), Port: binary.BigEndian.Uint16(rest[4:])}
	return front, front.Protocol != lb.Any && front.Port != 0
}

// The words that may follow the algorithm in the comment of a service's first rule.
const (
	masqueradeWord = "hides"   // the service masquerades its clients
	stickyWord     = "sticky=" // the duration follows
)

// describe returns the comment of a service's first rule: its settings and its name.
func describe(s lb.Service) string {
	words := string(s.Algorithm)
	if s.Masquerade {
		words += "/" + masqueradeWord
	}
	if s.Sticky > 0 {
		words += "/" + stickyWord + s.Sticky.String()
	}
	return words + " " + s.Name
}

// parseDescription is the inverse of describe.
func parseDescription(front lb.Frontend, comment string) (s lb.Service, ok bool) {
	words, name, _ := strings.Cut(comment, " ")
	algorithm, rest, more := strings.Cut(words, "/")
	s = lb.Service{Frontend: front, Name: name, Algorithm: lb.Algorithm(algorithm)}
	for word := ""; more; {
		word, rest, more = strings.Cut(rest, "/")
		duration, sticks := strings.CutPrefix(word, stickyWord)
		switch {
		case word == masqueradeWord:
			s.Masquerade = true
		case sticks:
			var err error
			if s.Sticky, err = time.ParseDuration(duration); err != nil {
				return s, false
			}
		default:
			return s, false
		}
	}
	return s, true
}

// rules returns the rules of a service's chain: pick a server, or refuse if there are no slots.
func rules(s lb.Service, slots int) []netfilter.Rule {
	if slots == 0 {
		tcp, received := netfilter.RefuseExprs()
		return []netfilter.Rule{{Comment: describe(s), Exprs: tcp}, {Comment: "nobody is there", Exprs: received}}
	}
	if s.Sticky > 0 {
		return stickyRules(s, slots)
	}
	return []netfilter.Rule{
		{Comment: describe(s), Exprs: pickServer(s, s.Algorithm, slots)},
		{Comment: fallbackComment, Exprs: pickServer(s, lb.RoundRobin, slots)},
	}
}

// fallbackComment is the comment of the fallback rule. A packet that arrives during a change may be in the old chain
// and look up the new map, in which the slot that it picked does not exist, or not yet. The first rule then does
// nothing, and the fallback picks again by round robin from the first slot, which exists before and after the change.
const fallbackComment = "once more, for who meets a change"

// pickServer picks a slot by the algorithm and translates the flow to the server that the map has for it. If the map
// has none, the rule does nothing.
func pickServer(s lb.Service, a lb.Algorithm, slots int) []expr.Any {
	_, firstKey := groupOf(s.Frontend)
	return netfilter.Join(
		netfilter.SetConnMark(markOf(s)), pickSlot(netfilter.FamilyOf(s.Addr), a, firstKey, slots),
		[]expr.Any{&expr.Lookup{SourceRegister: netfilter.Reg1, DestRegister: netfilter.Reg1, IsDestRegSet: true,
			SetName: slotMapName(s.Frontend)}},
		dnatToServer(s))
}

// markOf returns the bits that the marks of the service's flows have.
func markOf(s lb.Service) uint32 {
	if s.Masquerade {
		return netfilter.MarkBalancedNFT | netfilter.MarkMasquerade
	}
	return netfilter.MarkBalancedNFT
}

// dnatToServer translates the flow to the server in the first register.
func dnatToServer(s lb.Service) []expr.Any {
	f := netfilter.FamilyOf(s.Addr)
	nat := &expr.NAT{Type: expr.NATTypeDestNAT, Family: uint32(f.Proto), RegAddrMin: netfilter.Reg1}
	if s.Protocol != lb.Any {
		nat.RegProtoMin = f.Second
	}
	return []expr.Any{nat}
}

// pickSlot loads the key of the chosen slot into the first register.
func pickSlot(f netfilter.Family, a lb.Algorithm, firstKey uint32, slots int) []expr.Any {
	if a.Hashes() {
		return []expr.Any{f.LoadSource(netfilter.Reg2), &expr.Hash{
			SourceRegister: netfilter.Reg2, DestRegister: netfilter.Reg1, Length: f.Bytes,
			Modulus: uint32(slots), Offset: firstKey, Seed: lb.HashSeed, Type: expr.HashTypeJenkins}}
	}
	return []expr.Any{&expr.Numgen{Register: netfilter.Reg1, Modulus: uint32(slots), Offset: firstKey,
		Type: unix.NFT_NG_INCREMENTAL}}
}
