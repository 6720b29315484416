package fastpath

import "net/netip"

// FloatingFrontend returns the address at which the load balancer serves the ports that are restricted to the floating
// address with a VRID. base is its address for all other ports, which is also the result for the VRID 0. It must match
// get_lb_flow in bpf/conntrack.h.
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
		t.ports[bpfPortKey{Kind: portKindFloatingAddr, Id: portKeyHasAddrID | addrID(addr)}] = vrid
	}
}
