package fastpath

import (
	"testing"

	"shoal/dataplane/netfilter"
)

// The slow path reads the marks that the eBPF programs write. dataplane/netfilter defines them separately, because it
// does not depend on this package.
func TestMarksMatchNetfilter(t *testing.T) {
	for name, c := range map[string]struct{ inC, inGo uint32 }{
		"MarkClosedByClient": {uint32(bpfCtMarkMARK_CLOSED_BY_CLIENT), netfilter.MarkClosedByClient},
		"MarkClosedByServer": {uint32(bpfCtMarkMARK_CLOSED_BY_SERVER), netfilter.MarkClosedByServer},
		"MarkFastPath": {uint32(bpfCtMarkMARK_FAST_PATH_ORIGINAL | bpfCtMarkMARK_FAST_PATH_REPLY),
			netfilter.MarkFastPath},
		"DirectReturnBit": {uint32(bpfSharedConstDIRECT_RETURN_BIT), netfilter.DirectReturnBit},
	} {
		if c.inC != c.inGo {
			t.Errorf("%s is %#x in bpf/maps.h and %#x in dataplane/netfilter", name, c.inC, c.inGo)
		}
	}
}
