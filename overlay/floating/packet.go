package floating

import (
	"cmp"
	"encoding/binary"
	"net/netip"
	"slices"
	"time"
)

// The EtherTypes and IP protocols of the frames that an election uses.
const (
	EtherTypeIPv4 = 0x0800
	EtherTypeARP  = 0x0806
	EtherTypeIPv6 = 0x86dd

	ProtocolICMPv6 = 58
	ProtocolVRRP   = 112

	// NeighborAdvertisement is an ICMPv6 type (RFC 4861).
	NeighborAdvertisement = 136
	neighborSolicitation  = 135
)

const (
	hopLimit     = 255  // proves that no router has forwarded a packet
	trafficClass = 0xc0 // network control
	centisecond  = 10 * time.Millisecond
)

var (
	group4   = netip.MustParseAddr("224.0.0.18")
	group6   = netip.MustParseAddr("ff02::12")
	allNodes = netip.MustParseAddr("ff02::1")
	// arpHeader selects Ethernet and IPv4, and ends with the high byte of the operation.
	arpHeader = []byte{0, 1, 8, 0, 6, 4, 0}
	be        = binary.BigEndian
)

// MAC is an Ethernet address.
type MAC [6]byte

// Packet is a received VRRP advertisement, or an ARP or neighbor discovery message that claims an address.
type Packet struct {
	MAC MAC
	// Claim is the address that the sender uses. It is invalid in an advertisement.
	Claim netip.Addr

	Source         netip.Addr
	VRID, Priority uint8
	Interval       time.Duration
	Addrs          []netip.Addr
	// Tag is the IPv4 identification field, or the low bits of the IPv6 flow label. VRRP routers ignore both.
	Tag uint16
}

// Group returns the multicast group of advertisements in the family of addr, and its MAC address.
func Group(addr netip.Addr) (netip.Addr, MAC) {
	if addr.Is4() {
		return group4, MAC{0x01, 0x00, 0x5e, 0, 0, 18}
	}
	return group6, multicastMAC(group6)
}

func multicastMAC(group netip.Addr) MAC {
	b := group.As16()
	return MAC{0x33, 0x33, b[12], b[13], b[14], b[15]}
}

// advertisement returns the frame of an advertisement. RFC 9568 omits the pseudo header from the IPv4 checksum, but
// keepalived and tcpdump require it.
func advertisement(link Link, cfg Config, priority uint8) []byte {
	addr := cfg.Addrs[0]
	body := append([]byte{0x31, cfg.VRID, priority, 1, 0, byte(Interval / centisecond), 0, 0}, addr.AsSlice()...)
	group, mac := Group(addr)
	be.PutUint16(body[6:], checksum(pseudoHeader(link.Source, group, ProtocolVRRP, body), body))
	return ipFrame(link.MAC, mac, link.Source, group, ProtocolVRRP, cfg.Tag, body)
}

// announcement returns a gratuitous ARP request or an unsolicited neighbor advertisement.
func announcement(mac MAC, addr netip.Addr) []byte {
	if addr.Is4() {
		return arpRequest(mac, addr, addr)
	}
	const override, targetMACOption = 0x20, 2
	return icmpFrame(mac, addr, allNodes, slices.Concat(
		[]byte{NeighborAdvertisement, 0, 0, 0, override, 0, 0, 0}, addr.AsSlice(), []byte{targetMACOption, 1}, mac[:]))
}

// probe returns an ARP probe (RFC 5227) or a solicitation for duplicate address detection (RFC 4862). Neither changes
// a neighbor cache.
func probe(mac MAC, addr netip.Addr) []byte {
	if addr.Is4() {
		return arpRequest(mac, netip.IPv4Unspecified(), addr)
	}
	return icmpFrame(mac, netip.IPv6Unspecified(), solicitedNode(addr),
		append([]byte{neighborSolicitation, 7: 0}, addr.AsSlice()...))
}

func solicitedNode(addr netip.Addr) netip.Addr {
	b := addr.As16()
	return netip.AddrFrom16([16]byte{0xff, 2, 11: 1, 0xff, b[13], b[14], b[15]})
}

// solicitation returns an ARP request or a neighbor solicitation. A link without a source uses a link-local address.
func solicitation(link Link, addr netip.Addr) []byte {
	m := link.MAC
	if addr.Is4() {
		return arpRequest(m, cmp.Or(link.Source, netip.AddrFrom4([4]byte{169, 254, 1 + m[4]%254, m[5]})), addr)
	}
	const sourceMACOption = 1
	linkLocal := netip.AddrFrom16([16]byte{0xfe, 0x80, 8: m[0] ^ 2, m[1], m[2], 0xff, 0xfe, m[3], m[4], m[5]})
	return icmpFrame(m, cmp.Or(link.Source, linkLocal), solicitedNode(addr),
		slices.Concat([]byte{neighborSolicitation, 7: 0}, addr.AsSlice(), []byte{sourceMACOption, 1}, m[:]))
}

func arpRequest(mac MAC, sender, target netip.Addr) []byte {
	return slices.Concat(ethernet(mac, MAC{0xff, 0xff, 0xff, 0xff, 0xff, 0xff}, EtherTypeARP), arpHeader, []byte{1},
		mac[:], sender.AsSlice(), make([]byte, len(mac)), target.AsSlice())
}

func icmpFrame(mac MAC, source, group netip.Addr, body []byte) []byte {
	be.PutUint16(body[2:], checksum(pseudoHeader(source, group, ProtocolICMPv6, body), body))
	return ipFrame(mac, multicastMAC(group), source, group, ProtocolICMPv6, 0, body)
}

func ipFrame(from, to MAC, source, dest netip.Addr, protocol byte, tag uint16, body []byte) []byte {
	addrs := append(source.AsSlice(), dest.AsSlice()...)
	if source.Is6() {
		header := []byte{0x60 | trafficClass>>4, 0, 0, 0, 0, byte(len(body)), protocol, hopLimit}
		be.PutUint16(header[2:], tag)
		return slices.Concat(ethernet(from, to, EtherTypeIPv6), header, addrs, body)
	}
	const dontFragment = 0x40
	header := []byte{0x45, trafficClass, 0, byte(20 + len(body)), 0, 0, dontFragment, 0, hopLimit, protocol, 0, 0}
	be.PutUint16(header[4:], tag)
	be.PutUint16(header[10:], checksum(header, addrs))
	return slices.Concat(ethernet(from, to, EtherTypeIPv4), header, addrs, body)
}

func ethernet(from, to MAC, etherType uint16) []byte {
	return be.AppendUint16(slices.Concat(to[:], from[:]), etherType)
}

// pseudoHeader has the same checksum as the pseudo header of either family.
func pseudoHeader(source, dest netip.Addr, protocol byte, body []byte) []byte {
	return be.AppendUint16(slices.Concat(source.AsSlice(), dest.AsSlice(), []byte{0, protocol}), uint16(len(body)))
}

// checksum returns the Internet checksum (RFC 1071). Only the last part may have an odd length.
func checksum(parts ...[]byte) uint16 {
	var sum uint64
	for _, part := range parts {
		for i, b := range part {
			sum += uint64(b) << (8 * (1 - i%2))
		}
	}
	for sum > 0xffff {
		sum = sum>>16 + sum&0xffff
	}
	return ^uint16(sum)
}

// Parse decodes an Ethernet frame. It returns false for a frame that is invalid or irrelevant to elections.
func Parse(frame []byte) (p Packet, ok bool) {
	if len(frame) < 14+28 {
		return p, false
	}
	p.MAC = MAC(frame[6:])
	b := frame[14:]
	switch be.Uint16(frame[12:]) {
	case EtherTypeARP:
		p.MAC, p.Claim = MAC(b[8:]), netip.AddrFrom4([4]byte(b[14:]))
		return p, slices.Equal(b[:len(arpHeader)], arpHeader) && !p.Claim.IsUnspecified()
	case EtherTypeIPv4:
		start, end, fragment := int(b[0]&0xf)*4, int(be.Uint16(b[2:])), be.Uint16(b[6:])&0x3fff != 0
		if b[0]>>4 != 4 || start < 20 || start > end || end > len(b) || fragment || b[8] != hopLimit ||
			b[9] != ProtocolVRRP || checksum(b[:start]) != 0 {
			return p, false
		}
		p.Source, p.Tag = netip.AddrFrom4([4]byte(b[12:])), be.Uint16(b[4:])
		return parseVRRP(p, netip.AddrFrom4([4]byte(b[16:])), b[start:end])
	case EtherTypeIPv6:
		end := 40 + int(be.Uint16(b[4:]))
		if b[0]>>4 != 6 || end > len(b) || b[7] != hopLimit {
			return p, false
		}
		p.Source = netip.AddrFrom16([16]byte(b[8:]))
		dest, body := netip.AddrFrom16([16]byte(b[24:])), b[40:end]
		if b[6] == ProtocolVRRP {
			p.Tag = be.Uint16(b[2:])
			return parseVRRP(p, dest, body)
		}
		if b[6] == ProtocolICMPv6 && len(body) >= 24 && body[0] == NeighborAdvertisement && body[1] == 0 {
			p.Claim = netip.AddrFrom16([16]byte(body[8:]))
			return p, checksum(pseudoHeader(p.Source, dest, ProtocolICMPv6, body), body) == 0
		}
	}
	return p, false
}

// parseVRRP also accepts version 2, whose routers share the VRIDs of IPv4.
func parseVRRP(p Packet, dest netip.Addr, body []byte) (Packet, bool) {
	size := dest.BitLen() / 8
	if group, _ := Group(dest); dest != group || len(body) < 8 || len(body) < 8+int(body[3])*size {
		return p, false
	}
	p.VRID, p.Priority = body[1], body[2]
	for raw := range slices.Chunk(body[8:8+int(body[3])*size], size) {
		addr, _ := netip.AddrFromSlice(raw) // the size is that of an address
		p.Addrs = append(p.Addrs, addr)
	}
	switch {
	case body[0] == 0x31:
		p.Interval = time.Duration(be.Uint16(body[4:])&0xfff) * centisecond
	case body[0] == 0x21 && dest.Is4():
		p.Interval = time.Duration(body[5]) * time.Second
	}
	valid := checksum(pseudoHeader(p.Source, dest, ProtocolVRRP, body), body) == 0 || dest.Is4() && checksum(body) == 0
	return p, valid && p.Interval > 0
}
