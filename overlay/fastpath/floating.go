package fastpath

import "net/netip"

// These are as in bpf/tables.h.
const (
	floatingAddress = 5  // a kind of entry in the map ports
	floatingPort    = 64 // a flag of a published port
	vridShift       = 24
)

// FloatingFrontend returns the address at which the load balancer serves the ports that are restricted to the floating
// address with a VRID. base is its address for all other ports, which is also the result for the VRID 0. The function
// between in bpf/connections.h computes the same address.
func FloatingFrontend(base netip.Addr, vrid uint8) netip.Addr {
	if vrid == 0 {
		return base
	}
	b := base.AsSlice()
	b[len(b)-2]++
	b[len(b)-1] = vrid
	frontend, _ := netip.AddrFromSlice(b) // the length is unchanged
	return frontend
}

func (t tables) addFloating(vrids map[netip.Addr]uint8) {
	for addr, vrid := range vrids {
		t.ports[programPublished{Kind: floatingAddress, Number: numbered | numberOf(addr)}] = vrid
	}
}
