package fastpath

import (
	"net/netip"
	"testing"
)

func TestFrontendsOfASharedPort(t *testing.T) {
	frontend := func(vrid uint8, task string) *Frontend {
		return &Frontend{Protocol: 6, VRID: vrid, At: netip.MustParseAddrPort("169.254.128.2:53"),
			Slots: []netip.AddrPort{netip.MustParseAddrPort(task)}}
	}
	b := newBalancer(frontend(0, "10.0.0.3:53"), frontend(1, "10.0.0.4:53"), frontend(255, "10.0.0.5:53"))
	if len(b.frontends) != 3 || len(b.slots) != 3 {
		t.Errorf("the frontends overwrite each other: %v, %v", b.frontends, b.slots)
	}
}

// The programs look a connection up by its port's flags. After a change they would no longer find it.
func TestOtherKindOfPortHandsConnectionsOver(t *testing.T) {
	key := publishedAt(6, netip.MustParseAddrPort("0.0.0.0:53"))
	for flags, want := range map[uint8]bool{hostMode | decides: false, floatingPort: true} {
		have := tables{ports: table[programPublished, uint8]{key: hostMode}}
		if got := leavesConnections(have, tables{ports: table[programPublished, uint8]{key: flags}}); got != want {
			t.Errorf("flags %b: got %t", flags, got)
		}
	}
}
