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

// TestLabConntrack loads the programs as they look connections up. If a kernel refused them, nobody would notice: it
// would carry all packets of published ports by itself.
func TestLabConntrack(t *testing.T) {
	_ = exec.CommandContext(t.Context(), "modprobe", "nf_nat").Run() // it may be a part of the kernel
	need.Feature(t, "fast-path", Probe(t.Context()))
	dir := filepath.Join(t.TempDir(), "bpf")
	k := New(Config{Dir: dir})
	t.Cleanup(func() {
		if err := bpffs.Remove(dir); err != nil {
			t.Error(err)
		}
	})
	if err := k.open(); err != nil {
		t.Fatal(err)
	}
	defer k.Close()
	for _, name := range []string{fromTask, fromGateway, fromBridge, toTask, fromWire, toWire} {
		// The verifier checks only the code for the underlay's address family.
		for _, self := range []netip.Addr{netip.MustParseAddr("10.77.8.1"), netip.MustParseAddr("fd00:77::1")} {
			if _, err := k.load(settings{program: name, self: self, mesh: anyMesh}); err != nil {
				t.Errorf("%s at %s: %v", name, self, err)
				if refused, ok := errors.AsType[*ebpf.VerifierError](err); ok {
					t.Logf("%-60v", refused) // the last lines of its log
				}
			}
		}
	}
}
