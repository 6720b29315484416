package fastpath

import (
	"net/netip"
	"testing"
)

func TestFloatingFrontendsOfOnePortHaveDistinctKeys(t *testing.T) {
	frontend := func(vrid uint8, task string) *Frontend {
		return &Frontend{Protocol: 6, VRID: vrid, Listen: netip.MustParseAddrPort("169.254.128.2:53"),
			Slots: []netip.AddrPort{netip.MustParseAddrPort(task)}}
	}
	b := newFrontendTables(frontend(0, "10.0.0.3:53"), frontend(1, "10.0.0.4:53"), frontend(255, "10.0.0.5:53"))
	if len(b.frontends) != 3 || len(b.slots) != 3 {
		t.Errorf("the frontends overwrite each other: %v, %v", b.frontends, b.slots)
	}
}

// eBPF finds a conntrack entry according to the flags of its port. After such a change, it would not find the entry.
func TestChangedPortModeNeedsHandOver(t *testing.T) {
	key := publishedKey(6, netip.MustParseAddrPort("0.0.0.0:53"))
	for flags, want := range map[uint8]bool{portFlagHostMode | portFlagAllowNew: false, portFlagFloating: true} {
		have := tables{ports: table[bpfPortKey, uint8]{key: portFlagHostMode}}
		if got := needsHandOver(have, tables{ports: table[bpfPortKey, uint8]{key: flags}}); got != want {
			t.Errorf("flags %b: got %t", flags, got)
		}
	}
}
