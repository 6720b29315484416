package netfilter

import (
	"encoding/binary"
	"net/netip"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// The 16-byte registers of nftables, and the 4-byte ones that alias them: the
// first 16-byte register is words 8 to 11, the second 12 to 15.
const (
	Reg1  = unix.NFT_REG_1
	Reg2  = unix.NFT_REG_2
	Word1 = unix.NFT_REG32_00 + 1
	Word2 = unix.NFT_REG32_00 + 2
	Word4 = unix.NFT_REG32_00 + 4
	Word5 = unix.NFT_REG32_00 + 5
	Word6 = unix.NFT_REG32_00 + 6
)

// Family has the differences between IPv4 and IPv6 in a rule. The offsets are those of RFC 791 and RFC 8200.
type Family struct {
	Proto        byte // NFPROTO_*
	Suffix       string
	Bytes        uint32 // of an address
	Source, Dest uint32 // offsets of the addresses in the network header
	Addr         nftables.SetDatatype
	// Second and Third are the registers that follow an address in Reg1.
	Second, Third uint32
	// ICMP is the number of the control protocol, EchoRequest and EchoReply are types of its messages.
	ICMP, EchoRequest, EchoReply byte
}

// The two families.
var (
	IPv4 = Family{unix.NFPROTO_IPV4, "4", 4, 12, 16, nftables.TypeIPAddr, Word1, Word2, unix.IPPROTO_ICMP, 8, 0}
	IPv6 = Family{unix.NFPROTO_IPV6, "6", 16, 8, 24, nftables.TypeIP6Addr, Word4, Word5, unix.IPPROTO_ICMPV6, 128, 129}
)

// Families has both.
var Families = []Family{IPv4, IPv6}

// FamilyOf returns the family of an address.
func FamilyOf(a netip.Addr) Family {
	if a.Unmap().Is4() {
		return IPv4
	}
	return IPv6
}

// Is matches packets of the family.
func (f Family) Is() []expr.Any {
	return []expr.Any{
		&expr.Meta{Key: expr.MetaKeyNFPROTO, Register: Reg1},
		&expr.Cmp{Op: expr.CmpOpEq, Register: Reg1, Data: []byte{f.Proto}},
	}
}

// IsPing matches echo requests of the family. The ICMP type comes before the protocol, because most packets fail the
// first comparison, and the kernel loads a short header field inline but calls a function to load the protocol.
func (f Family) IsPing() []expr.Any {
	return Join([]expr.Any{
		&expr.Payload{DestRegister: Reg1, Base: expr.PayloadBaseTransportHeader, Offset: 0, Len: 1},
		&expr.Cmp{Op: expr.CmpOpEq, Register: Reg1, Data: []byte{f.EchoRequest}}}, Proto(f.ICMP), f.Is())
}

// LoadDest loads the destination address.
func (f Family) LoadDest(register uint32) expr.Any {
	return &expr.Payload{DestRegister: register, Base: expr.PayloadBaseNetworkHeader, Offset: f.Dest, Len: f.Bytes}
}

// LoadSource loads the source address.
func (f Family) LoadSource(register uint32) expr.Any {
	return &expr.Payload{DestRegister: register, Base: expr.PayloadBaseNetworkHeader, Offset: f.Source, Len: f.Bytes}
}

// LoadProto loads the transport protocol's number.
func LoadProto(register uint32) expr.Any {
	return &expr.Meta{Key: expr.MetaKeyL4PROTO, Register: register}
}

// LoadPort loads the transport destination port.
func LoadPort(register uint32) expr.Any {
	return &expr.Payload{DestRegister: register, Base: expr.PayloadBaseTransportHeader, Offset: 2, Len: 2}
}

// ClearUDPChecksum marks a UDP datagram as having no checksum, which only IPv4 allows.
func ClearUDPChecksum() []expr.Any {
	const checksumOffset = 6
	return []expr.Any{&expr.Immediate{Register: Reg1, Data: []byte{0, 0}},
		&expr.Payload{OperationType: expr.PayloadWrite, SourceRegister: Reg1, Base: expr.PayloadBaseTransportHeader,
			Offset: checksumOffset, Len: 2}}
}

// Proto matches one transport protocol.
func Proto(number byte) []expr.Any {
	return []expr.Any{LoadProto(Reg1), &expr.Cmp{Op: expr.CmpOpEq, Register: Reg1, Data: []byte{number}}}
}

// Within matches if the address that load loads is in the prefix.
func (f Family) Within(load expr.Any, p netip.Prefix) []expr.Any {
	return []expr.Any{load, f.Mask(p.Bits()),
		&expr.Cmp{Op: expr.CmpOpEq, Register: Reg1, Data: p.Masked().Addr().AsSlice()}}
}

// Mask keeps only the first bits of the address in Reg1.
func (f Family) Mask(bits int) expr.Any {
	mask := make([]byte, f.Bytes)
	for i := range bits {
		mask[i/8] |= 0x80 >> (i % 8)
	}
	return &expr.Bitwise{SourceRegister: Reg1, DestRegister: Reg1, Len: f.Bytes, Mask: mask, Xor: make([]byte, f.Bytes)}
}

// Interface compares the name of the link that a packet came in by or goes out by.
func Interface(key expr.MetaKey, op expr.CmpOp, name string) []expr.Any {
	padded := make([]byte, unix.IFNAMSIZ)
	copy(padded, name)
	return []expr.Any{&expr.Meta{Key: key, Register: Reg1}, &expr.Cmp{Op: op, Register: Reg1, Data: padded}}
}

// NotLoopback matches packets whose link is another one than loopback. key is MetaKeyIIF or MetaKeyOIF. It costs less
// than comparing the link's name: loopback has the index 1 in every namespace.
func NotLoopback(key expr.MetaKey) []expr.Any {
	return []expr.Any{&expr.Meta{Key: key, Register: Reg1},
		&expr.Cmp{Op: expr.CmpOpNeq, Register: Reg1, Data: binaryutil.NativeEndian.PutUint32(1)}}
}

// DestinationIsLocal matches packets for an address of the namespace itself.
func DestinationIsLocal() []expr.Any {
	return []expr.Any{
		&expr.Fib{Register: Reg1, FlagDADDR: true, ResultADDRTYPE: true},
		&expr.Cmp{Op: expr.CmpOpEq, Register: Reg1, Data: binaryutil.NativeEndian.PutUint32(unix.RTN_LOCAL)},
	}
}

// ConnStatus matches flows that have the status bit (IPS_*) set.
func ConnStatus(bit uint32) []expr.Any {
	return []expr.Any{&expr.Ct{Key: expr.CtKeySTATUS, Register: Reg1}, masked(bit), nonZero()}
}

// ConnStatusUnset matches flows that do not have the status bit set.
func ConnStatusUnset(bit uint32) []expr.Any {
	return []expr.Any{&expr.Ct{Key: expr.CtKeySTATUS, Register: Reg1}, masked(bit),
		&expr.Cmp{Op: expr.CmpOpEq, Register: Reg1, Data: make([]byte, 4)}}
}

// ConnState matches flows in any of the states (CtStateBit*).
func ConnState(bits uint32) []expr.Any {
	return []expr.Any{&expr.Ct{Key: expr.CtKeySTATE, Register: Reg1}, masked(bits), nonZero()}
}

// ConnMark matches flows whose mark has the bit set.
func ConnMark(bit uint32) []expr.Any {
	return []expr.Any{&expr.Ct{Key: expr.CtKeyMARK, Register: Reg1}, masked(bit), nonZero()}
}

// ConnMarkUnset matches flows whose mark does not have the bit set.
func ConnMarkUnset(bit uint32) []expr.Any {
	return []expr.Any{&expr.Ct{Key: expr.CtKeyMARK, Register: Reg1}, masked(bit),
		&expr.Cmp{Op: expr.CmpOpEq, Register: Reg1, Data: make([]byte, 4)}}
}

// SetConnMark sets the bit in the flow's mark.
func SetConnMark(bit uint32) []expr.Any {
	return []expr.Any{
		&expr.Ct{Key: expr.CtKeyMARK, Register: Reg1},
		&expr.Bitwise{SourceRegister: Reg1, DestRegister: Reg1, Len: 4,
			Mask: binaryutil.NativeEndian.PutUint32(^bit), Xor: binaryutil.NativeEndian.PutUint32(bit)},
		&expr.Ct{Key: expr.CtKeyMARK, Register: Reg1, SourceRegister: true},
	}
}

func masked(bit uint32) expr.Any {
	return &expr.Bitwise{SourceRegister: Reg1, DestRegister: Reg1, Len: 4,
		Mask: binaryutil.NativeEndian.PutUint32(bit), Xor: make([]byte, 4)}
}

func nonZero() expr.Any {
	return &expr.Cmp{Op: expr.CmpOpNeq, Register: Reg1, Data: make([]byte, 4)}
}

// Join concatenates the parts of a rule.
func Join(parts ...[]expr.Any) []expr.Any {
	var out []expr.Any
	for _, p := range parts {
		out = append(out, p...)
	}
	return out
}

// PortKey returns a port as a part of a set's key: in network order, padded to a register.
func PortKey(port uint16) []byte {
	return append(binary.BigEndian.AppendUint16(nil, port), 0, 0)
}

// ProtoKey returns a protocol number as a part of a set's key, padded to a register.
func ProtoKey(number byte) []byte { return []byte{number, 0, 0, 0} }

// ParseAddrPort parses an address and, if more bytes follow, a port from the key or value of a set's element.
func (f Family) ParseAddrPort(b []byte) (netip.Addr, uint16, bool) {
	if len(b) != int(f.Bytes) && len(b) != int(f.Bytes)+4 {
		return netip.Addr{}, 0, false
	}
	a, ok := netip.AddrFromSlice(b[:f.Bytes])
	if !ok || len(b) == int(f.Bytes) {
		return a, 0, ok
	}
	return a, binary.BigEndian.Uint16(b[f.Bytes:]), true
}
