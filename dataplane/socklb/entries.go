package socklb

import (
	"encoding/binary"
	"hash/fnv"
	"maps"
	"net/netip"
	"time"

	"shoal/dataplane/lb"
)

// algorithms contains the value of service_entry.algorithm for each supported algorithm.
var algorithms = map[lb.Algorithm]uint8{
	lb.RoundRobin: 1, lb.WeightedRoundRobin: 2,
	lb.SourceHash: 1 | algorithmFlagHash, lb.Maglev: 2 | algorithmFlagHash,
}

func algorithmOf(number uint8) lb.Algorithm {
	for a, n := range algorithms {
		if n == number {
			return a
		}
	}
	return ""
}

// entries is the content of a service table, or a part of it.
type entries map[bpfServiceKey]bpfServiceEntry

// backendIDMask limits backend IDs to 31 bits. Higher IDs are reserved.
const backendIDMask = 1<<31 - 1

func toIP(a netip.Addr) (ip [4]uint32) {
	b := a.As16()
	for i := range ip {
		ip[i] = binary.NativeEndian.Uint32(b[4*i:])
	}
	return ip
}

func fromIP(ip [4]uint32) netip.Addr {
	var b [16]byte
	for i := range ip {
		binary.NativeEndian.PutUint32(b[4*i:], ip[i])
	}
	return netip.AddrFrom16(b).Unmap()
}

// swapPort converts a port to network byte order, and back.
func swapPort(p uint16) uint16 {
	return binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, p))
}

func frontendKey(f lb.Frontend) bpfServiceKey {
	return bpfServiceKey{Ip: toIP(f.Addr), Port: swapPort(f.Port), Protocol: f.Protocol.Number()}
}

func frontendOf(k bpfServiceKey) lb.Frontend {
	return lb.Frontend{Addr: fromIP(k.Ip), Port: swapPort(k.Port), Protocol: lb.ProtocolOf(k.Protocol)}
}

// encodeService returns the entries of a normalized service.
func encodeService(s lb.Service) entries {
	key := frontendKey(s.Frontend)
	keyFor := func(kind uint8, id uint32) bpfServiceKey {
		k := key
		k.Kind, k.Id = kind, id
		return k
	}
	out := entries{}
	backends := map[netip.AddrPort]bpfServiceEntry{}
	taken := map[uint32]bool{0: true}
	for _, b := range s.Backends {
		e := encodeBackend(b, taken)
		backends[netip.AddrPortFrom(b.Addr, b.Port)] = e
		out[keyFor(entryKindBackend, e.Number)] = e
	}
	slots := s.Slots()
	for i, b := range slots {
		out[keyFor(entryKindSlot, uint32(i))] = backends[netip.AddrPortFrom(b.Addr, b.Port)]
	}
	frontend := bpfServiceEntry{Algorithm: algorithms[s.Algorithm], Count: uint32(len(slots)),
		Number: uint32(s.Sticky / time.Second)}
	if s.Masquerade {
		frontend.Flags = entryFlagMasquerade
	}
	out[key] = frontend
	if s.Sticky > 0 {
		out[keyFor(entryKindAffinity, 0)] = bpfServiceEntry{}
	}
	return out
}

// encodeBackend returns the entry of a backend. The backend's ID is a hash of its address, or the next free ID after a
// collision. It therefore rarely changes when other backends are added or removed.
func encodeBackend(b lb.Backend, taken map[uint32]bool) bpfServiceEntry {
	h := fnv.New32a()
	h.Write(binary.BigEndian.AppendUint16(b.Addr.AsSlice(), b.Port))
	id := h.Sum32() & backendIDMask
	for taken[id] {
		id = (id + 1) & backendIDMask
	}
	taken[id] = true
	addr := bpfAddress{Ip: toIP(b.Addr), Port: swapPort(b.Port)}
	e := bpfServiceEntry{Backend: addr, Count: b.Weight, Number: id}
	if b.Draining {
		e.Flags = entryFlagDraining
	}
	return e
}

func encodeMasquerade(from []netip.Prefix) entries {
	out := entries{}
	for _, p := range from {
		bits := p.Bits() + 128 - p.Addr().BitLen()
		out[bpfServiceKey{Ip: toIP(p.Addr()), Kind: entryKindMasquerade, Id: uint32(bits)}] = bpfServiceEntry{}
	}
	return out
}

// encode returns all entries of a normalized desired state.
func encode(d lb.Desired) entries {
	out := encodeMasquerade(d.MasqueradeFrom)
	for _, s := range d.Services {
		maps.Copy(out, encodeService(*s))
	}
	return out
}

// decode is the inverse of encode. intact is false if any entry differs from what encode would write.
func (e entries) decode(namespace string) (d lb.Desired, intact bool) {
	services := map[lb.Frontend]*lb.Service{}
	for k, v := range e {
		if k.Kind == entryKindFrontend {
			f := frontendOf(k)
			services[f] = &lb.Service{Frontend: f, Algorithm: algorithmOf(v.Algorithm),
				Masquerade: v.Flags&entryFlagMasquerade != 0, Sticky: time.Duration(v.Number) * time.Second}
		}
	}
	d = lb.Desired{Namespace: namespace}
	for k, v := range e {
		switch k.Kind {
		case entryKindMasquerade:
			d.MasqueradeFrom = append(d.MasqueradeFrom, prefixOf(k))
		case entryKindBackend:
			if s := services[frontendOf(k)]; s != nil {
				s.Backends = append(s.Backends, lb.Backend{Addr: fromIP(v.Backend.Ip), Port: swapPort(v.Backend.Port),
					Weight: v.Count, Draining: v.Flags&entryFlagDraining != 0})
			}
		}
	}
	for _, s := range services {
		d.Services = append(d.Services, s)
	}
	d, err := d.Normalize()
	if err != nil {
		return lb.Desired{Namespace: namespace}, false
	}
	return d, maps.EqualFunc(encode(d), e, sameEntry)
}

func prefixOf(k bpfServiceKey) netip.Prefix {
	addr := fromIP(k.Ip)
	return netip.PrefixFrom(addr, int(k.Id)-128+addr.BitLen())
}

// sameEntry compares entries without the field that eBPF writes.
func sameEntry(a, b bpfServiceEntry) bool {
	a.State, b.State = 0, 0
	return a == b
}
