package harness

import (
	"testing"

	"github.com/prometheus/procfs"
)

func TestBusyShare(t *testing.T) {
	before := procfs.CPUStat{User: 900, Idle: 100}
	for name, row := range map[string]struct {
		after procfs.CPUStat
		want  float64
	}{
		"idle after a build":   {procfs.CPUStat{User: 900, Idle: 102}, 0},
		"waiting for the disk": {procfs.CPUStat{User: 900, Idle: 100, Iowait: 2}, 0},
		"a VM on one CPU":      {procfs.CPUStat{User: 901, Guest: 1, Idle: 101}, 0.5},
		"a busy hypervisor":    {procfs.CPUStat{User: 900, Steal: 1, Idle: 101}, 0.5},
		"forwarding packets":   {procfs.CPUStat{User: 900, System: 1, SoftIRQ: 1, Idle: 100}, 1},
	} {
		if got := busyShare(before, row.after); got != row.want {
			t.Errorf("%s: got %v, want %v", name, got, row.want)
		}
	}
}
