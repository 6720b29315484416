package api

import (
	"slices"
	"testing"
)

func TestPortRangeAfter(t *testing.T) {
	for after, want := range map[uint32][]uint32{
		0: {65533, 65534, 65535}, 65533: {65534, 65535, 65533}, 65535: {65533, 65534, 65535},
	} {
		if got := slices.Collect(PortRange{65533, 65535}.After(after)); !slices.Equal(got, want) {
			t.Errorf("after %d: got %v, want %v", after, got, want)
		}
	}
}
