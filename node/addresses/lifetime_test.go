package addresses

import (
	"net/netip"
	"testing"

	"shoal/overlay/floating"
	"shoal/overlay/vxlan"
)

// The daemon recognizes floating addresses by their lifetime. It could otherwise advertise one as its own address.
func TestAssignedAddressesAreRecognized(t *testing.T) {
	if !vxlan.IsFloating(netip.MustParsePrefix("192.0.2.80/32"), uint32(floating.Lifetime.Seconds())) {
		t.Error("vxlan.IsFloating does not accept floating.Lifetime")
	}
}
