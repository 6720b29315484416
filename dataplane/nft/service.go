package nft

import (
	"encoding/binary"
	"fmt"
	"hash/fnv"
	"net/netip"
	"strings"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"shoal/dataplane/lb"
	"shoal/dataplane/netfilter"
)

// servicePrefix starts the names of a service's objects; the frontend follows. Such names are readable, limited in
// length (address, protocol, port), and can be computed from the frontend alone.
const servicePrefix = "svc-"

// The numbers of a map from which on the chain picks no server, because it counts from zero to the number of slots.
const (
	// weightsFrom begins the numbers that say a server's weight, unless that is 1: weightsFrom, the server's place
	// among them times 1<<weightBits, and the weight.
	weightsFrom = 1 << 30
	weightBits  = 16
	// drainingFrom is the number of the first draining server.
	drainingFrom = 1 << 31
)

// objectName returns the name of a frontend's chain and of its map.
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

// frontendElement returns the element that leads a frontend to its chain.
func frontendElement(f lb.Frontend) nftables.SetElement {
	key := f.Addr.AsSlice()
	if f.Protocol != lb.Any {
		key = append(append(key, netfilter.ProtoKey(f.Protocol.Number())...), netfilter.PortKey(f.Port)...)
	}
	return nftables.SetElement{Key: key, VerdictData: &expr.Verdict{Kind: expr.VerdictGoto, Chain: objectName(f)}}
}

// parseFrontend is the inverse of frontendElement.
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

// serverMap returns the map from numbers to the service's servers.
func serverMap(front lb.Frontend) nftables.Set {
	f := netfilter.FamilyOf(front.Addr)
	data := []nftables.SetDatatype{f.Addr}
	if front.Protocol != lb.Any {
		data = append(data, nftables.TypeInetService)
	}
	return nftables.Set{
		Name: objectName(front), IsMap: true, KeyType: nftables.TypeMark, KeyByteOrder: binaryutil.NativeEndian,
		DataType: nftables.MustConcatSetType(data...),
	}
}

// firstSlot returns the slot at which a namespace starts to count. Without it, every new client of a service would
// begin with the same server.
func firstSlot(namespace string, s lb.Service, slots int) int {
	if slots == 0 || s.Algorithm.Hashes() {
		return 0
	}
	h := fnv.New32a()
	h.Write([]byte(namespace + "|" + s.Frontend.String()))
	return int(h.Sum32() % uint32(slots))
}

// servers returns the elements of the service's map, and the number of slots that the chain picks from.
func servers(namespace string, s lb.Service) (elements []nftables.SetElement, slots int) {
	table := s.Slots()
	first := firstSlot(namespace, s, len(table))
	for i := range table {
		elements = append(elements, serverElement(uint32(i), table[(i+first)%len(table)]))
	}
	draining, weighted := uint32(drainingFrom), uint32(weightsFrom)
	for _, b := range s.Backends {
		switch {
		case b.Draining:
			elements = append(elements, serverElement(draining, b))
			draining++
		case b.Weight != 1 && weighted < drainingFrom:
			elements = append(elements, serverElement(weighted|b.Weight, b))
			weighted += 1 << weightBits
		}
	}
	return elements, len(table)
}

// weights returns the weights that a map's elements say, by the server's value.
func weights(elements []nftables.SetElement) map[string]uint32 {
	out := map[string]uint32{}
	for _, e := range elements {
		if number := numberOf(e); number >= weightsFrom && number < drainingFrom {
			out[string(e.Val)] = number & (1<<weightBits - 1)
		}
	}
	return out
}

// numberOf returns an element's number, 0 if it has none.
func numberOf(e nftables.SetElement) uint32 {
	if len(e.Key) != 4 {
		return 0
	}
	return binaryutil.NativeEndian.Uint32(e.Key)
}

func serverElement(number uint32, b lb.Backend) nftables.SetElement {
	return nftables.SetElement{
		Key: binaryutil.NativeEndian.PutUint32(number), Val: serverValue(b),
		Comment: netfilter.ClipComment(b.Task),
	}
}

// serverValue returns a server in the form in which maps and sets hold it.
func serverValue(b lb.Backend) []byte {
	val := b.Addr.AsSlice()
	if b.Port != 0 {
		val = append(val, netfilter.PortKey(b.Port)...)
	}
	return val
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
	return netfilter.Join(
		netfilter.SetConnMark(markOf(s)), pickSlot(netfilter.FamilyOf(s.Addr), a, slots),
		[]expr.Any{&expr.Lookup{SourceRegister: netfilter.Reg1, DestRegister: netfilter.Reg1, IsDestRegSet: true,
			SetName: objectName(s.Frontend)}},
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

// pickSlot loads the number of the chosen slot into the first register.
func pickSlot(f netfilter.Family, a lb.Algorithm, slots int) []expr.Any {
	if a.Hashes() {
		return []expr.Any{f.LoadSource(netfilter.Reg2), &expr.Hash{
			SourceRegister: netfilter.Reg2, DestRegister: netfilter.Reg1, Length: f.Bytes,
			Modulus: uint32(slots), Seed: lb.HashSeed, Type: expr.HashTypeJenkins}}
	}
	return []expr.Any{&expr.Numgen{Register: netfilter.Reg1, Modulus: uint32(slots), Type: unix.NFT_NG_INCREMENTAL}}
}
