package nodetunnel

import (
	"encoding/binary"
	"errors"
	"net/netip"
	"slices"
	"time"
)

// Kind is the purpose of a probe, which determines its addresses.
type Kind uint8

const (
	// Hello is sent between probe addresses. It arrives whenever the direct path works.
	Hello Kind = iota
	// Check is sent from the node's address to the peer's probe address. WireGuard delivers it only if the peer has
	// selected the direct path. A reply therefore confirms that selection, even while the peer's daemon is stopped.
	Check
	// Measure is sent between the nodes' addresses, and tests the path through the relay.
	Measure
)

// Probe is an ICMP echo request, or the copy that the peer's kernel returns.
type Probe struct {
	// Peer is the number of the other node. Peer, Kind and Reply are not encoded, because the headers imply them.
	Peer  uint32
	Kind  Kind
	Reply bool

	// Sent is the time since the sender started.
	Sent time.Duration
	// Hears is set if the sender receives the peer's packets on the direct path.
	Hears bool
	// Direct contains the peers that the sender reaches directly.
	Direct Set
	// Sightings are the endpoints of some of those peers. They let two nodes open a path through both of their NATs.
	Sightings []Sighting
}

// Sighting is the address from which a node's packets arrive.
type Sighting struct {
	Number   uint32
	Endpoint netip.AddrPort
}

// Set is a bitmap of node numbers.
type Set []byte

func (s Set) has(number uint32) bool {
	return int(number/8) < len(s) && s[number/8]&(1<<(number%8)) != 0
}

func (s *Set) add(number uint32) {
	for int(number/8) >= len(*s) {
		*s = append(*s, 0)
	}
	(*s)[number/8] |= 1 << (number % 8)
}

// The payload contains the format, Hears, the number of sightings, Sent, the sightings, and then Direct. A sighting is
// a node number, an IPv6 or IPv4-mapped address, and a port. Integers are big-endian.
const (
	probeFormat  = 1
	headerSize   = 3 + 8
	sightingSize = 2 + 16 + 2
	maxSightings = 4
	maxSetSize   = 2048
)

// MaxPayload is the size of the largest encoded probe.
const MaxPayload = headerSize + maxSightings*sightingSize + maxSetSize

// Encode returns the payload of the echo request.
func (p Probe) Encode() []byte {
	out := binary.BigEndian.AppendUint64([]byte{probeFormat, 0, byte(len(p.Sightings))}, uint64(p.Sent))
	if p.Hears {
		out[1] = 1
	}
	for _, s := range p.Sightings {
		addr := s.Endpoint.Addr().As16()
		out = append(binary.BigEndian.AppendUint16(out, uint16(s.Number)), addr[:]...)
		out = binary.BigEndian.AppendUint16(out, s.Endpoint.Port())
	}
	return append(out, p.Direct...)
}

// Decode parses the result of Encode. The probe does not refer to the payload.
func Decode(payload []byte) (Probe, error) {
	if len(payload) < headerSize || len(payload) > MaxPayload || payload[0] != probeFormat ||
		payload[2] > maxSightings || len(payload) < headerSize+int(payload[2])*sightingSize {
		return Probe{}, errors.New("invalid tunnel probe")
	}
	p := Probe{Hears: payload[1]&1 != 0, Sent: time.Duration(binary.BigEndian.Uint64(payload[3:]))}
	rest := payload[headerSize:]
	for range payload[2] {
		at := netip.AddrPortFrom(netip.AddrFrom16([16]byte(rest[2:])).Unmap(), binary.BigEndian.Uint16(rest[18:]))
		p.Sightings = append(p.Sightings, Sighting{uint32(binary.BigEndian.Uint16(rest)), at})
		rest = rest[sightingSize:]
	}
	p.Direct = slices.Clone(rest)
	return p, nil
}
