//go:build lab

package fastpath

import (
	"errors"
	"net/netip"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/cilium/ebpf"

	"shoal/overlay/bpffs"
	"shoal/test/framework/need"
)

// probeMeshConfig enables the code for published ports, which the verifier would otherwise skip as dead code.
var probeMeshConfig = meshConfig{vni: 1, mtu: 1450, gatewayMTU: 1500, netnsID: 1, hz: 100,
	clientLinks: [maxClientLinks]uint32{1}}

// If the verifier rejected the conntrack code, published ports would silently use the slow path, and no other test
// would fail.
func TestLabVerifierAcceptsConntrackCode(t *testing.T) {
	_ = exec.CommandContext(t.Context(), "modprobe", "nf_nat").Run() // it may be built into the kernel
	need.Feature(t, "fast-path", Probe(t.Context()))
	dir := filepath.Join(t.TempDir(), "bpf")
	dp := New(Config{Dir: dir})
	t.Cleanup(func() {
		if err := bpffs.Remove(dir); err != nil {
			t.Error(err)
		}
	})
	if err := dp.open(); err != nil {
		t.Fatal(err)
	}
	defer dp.Close()
	for _, name := range []string{fromTask, fromGateway, fromBridge, toBridge, toTask, fromWire, toWire} {
		// The verifier checks only the code for the underlay's address family.
		for _, self := range []netip.Addr{netip.MustParseAddr("10.77.8.1"), netip.MustParseAddr("fd00:77::1")} {
			config := programConfig{program: name, vtep: self, mesh: probeMeshConfig,
				layer3Links: [maxLayer3Links]uint32{1}}
			if _, err := dp.load(config); err != nil {
				t.Errorf("%s at %s: %v", name, self, err)
				if refused, ok := errors.AsType[*ebpf.VerifierError](err); ok {
					t.Logf("%-60v", refused) // the last lines of its log
				}
			}
		}
	}
}
