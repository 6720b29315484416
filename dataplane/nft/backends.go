package nft

import (
	"hash/fnv"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"

	"shoal/dataplane/lb"
	"shoal/dataplane/netfilter"
)

// groupSize is the number of consecutive ports, or consecutive virtual IPs, that share one slot map.
//
// Both extremes make the kernel's work quadratic. It finds a map by a linear search, which rules out one map per
// service. It also checks every element of a map against every chain that uses the map, which rules out one map for all
// services. Each service needs its own chain, because a round robin counter belongs to a rule.
const groupSize = 64

// slotBits is the number of low bits in a slot map's key that hold the slot number. The remaining byte is the last byte
// of the frontend's port or virtual IP.
const slotBits = 24

// slotMapPrefix starts the name of a slot map. The first frontend of the group follows.
const slotMapPrefix = "slots-"

// weightsSuffix turns the name of a frontend map into the name of its weight map. No rule uses a weight map. It
// records what the slots do not show: weights other than 1, and draining backends, which have the weight 0.
const weightsSuffix = "-weights"

// groupOf returns the first frontend of a frontend's group, and the key of the frontend's first slot.
func groupOf(f lb.Frontend) (group lb.Frontend, firstKey uint32) {
	last := byte(f.Port)
	if f.Addr = f.Addr.Unmap(); f.Protocol == lb.Any {
		last = f.Addr.As16()[15]
		addr := f.Addr.AsSlice()
		addr[len(addr)-1] -= last % groupSize
		f.Addr, _ = netip.AddrFromSlice(addr)
	}
	f.Port -= f.Port % groupSize
	return f, uint32(last) << slotBits
}

// slotMapName returns the name of the map that contains the frontend's slots.
func slotMapName(f lb.Frontend) string {
	group, _ := groupOf(f)
	return slotMapPrefix + strings.TrimPrefix(objectName(group), servicePrefix)
}

// slotMap returns the map that contains the frontend's slots.
func slotMap(f lb.Frontend) nftables.Set {
	return nftables.Set{Name: slotMapName(f), IsMap: true, KeyType: nftables.TypeMark,
		KeyByteOrder: binaryutil.NativeEndian, DataType: serverType(f)}
}

// slotMaps returns the slot maps of the groups in which a service changes from one list to the other. before has the
// maps that must exist before the change, and after has the maps that must exist after it. all lists every service
// after the change.
func slotMaps(from, to, all []*lb.Service) (before, after []nftables.Set) {
	groups := func(services []*lb.Service) map[lb.Frontend]bool {
		out := map[lb.Frontend]bool{}
		for _, s := range services {
			group, _ := groupOf(s.Frontend)
			out[group] = true
		}
		return out
	}
	had, has := groups(from), groups(to)
	if !maps.Equal(had, has) { // a map stays if a service that does not change uses it
		changed := map[lb.Frontend]bool{}
		for _, s := range to {
			changed[s.Frontend] = true
		}
		for _, s := range all {
			front := s.Frontend
			front.Addr = front.Addr.Unmap()
			if group, _ := groupOf(front); had[group] != has[group] && !changed[front] {
				had[group], has[group] = true, true
			}
		}
	}
	return mapsOf(had), mapsOf(has)
}

func mapsOf(groups map[lb.Frontend]bool) (out []nftables.Set) {
	for _, group := range slices.SortedFunc(maps.Keys(groups), lb.Frontend.Compare) {
		out = append(out, slotMap(group))
	}
	return out
}

// weightMaps returns the family's weight maps, whose key is a frontend followed by a backend. A weight has the
// type of a port, which nft(8) prints as a decimal number.
func weightMaps(f netfilter.Family) []nftables.Set {
	port := nftables.TypeInetService
	weightMap := func(frontends string, key ...nftables.SetDatatype) nftables.Set {
		return nftables.Set{Name: frontends + f.Suffix + weightsSuffix, IsMap: true, Concatenation: true,
			KeyType: nftables.MustConcatSetType(key...), DataType: port}
	}
	return []nftables.Set{weightMap(portFrontends, f.Addr, nftables.TypeInetProto, port, f.Addr, port),
		weightMap(anyFrontends, f.Addr, f.Addr)}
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

// slotElements returns the service's elements of its slot map.
func slotElements(namespace string, s lb.Service) (elements []nftables.SetElement) {
	table := s.Slots()
	first := firstSlot(namespace, s, len(table))
	_, firstKey := groupOf(s.Frontend)
	for i := range table {
		b := table[(i+first)%len(table)]
		elements = append(elements, nftables.SetElement{Key: binaryutil.NativeEndian.PutUint32(firstKey + uint32(i)),
			Val: serverValue(b), Comment: netfilter.ClipComment(b.Task)})
	}
	return elements
}

// weightElements returns the service's elements of its weight map.
func weightElements(s lb.Service) (elements []nftables.SetElement) {
	for _, b := range s.Backends {
		if b.Draining {
			b.Weight = 0
		}
		if b.Weight != 1 {
			elements = append(elements, nftables.SetElement{Key: append(frontendKey(s.Frontend), serverValue(b)...),
				Val: binaryutil.BigEndian.PutUint16(uint16(b.Weight)), Comment: netfilter.ClipComment(b.Task)})
		}
	}
	return elements
}

// serverType returns the type of the frontend's backends in a map.
func serverType(front lb.Frontend) nftables.SetDatatype {
	data := []nftables.SetDatatype{netfilter.FamilyOf(front.Addr).Addr}
	if front.Protocol != lb.Any {
		data = append(data, nftables.TypeInetService)
	}
	return nftables.MustConcatSetType(data...)
}

// serverValue returns a server in the form in which maps and sets hold it.
func serverValue(b lb.Backend) []byte {
	val := b.Addr.AsSlice()
	if b.Port != 0 {
		val = append(val, netfilter.PortKey(b.Port)...)
	}
	return val
}
