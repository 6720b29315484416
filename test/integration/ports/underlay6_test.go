//go:build lab

package ports

import "testing"

// TestLabUnderlay6 forwards published ports over an IPv6 underlay, to a node that uses the VXLAN device.
func TestLabUnderlay6(t *testing.T) {
	n := newNodeOn(t, true, false)
	n.each("past the packet filter", pastFilter)
	n.each("transfer", transfer)
	n.run("checksums", func(n node) { // without offloads each receiver verifies them
		n.sh("", "ethtool -K up0 tx off")
		n.sh(n.h2, "ethtool -K up0 tx off rx off")
		n.each("past the packet filter", pastFilter)
		n.each("transfer", transfer)
	})
}
