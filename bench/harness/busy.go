package harness

import (
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/prometheus/procfs"
)

// busyShareMax is the share of all CPUs that other processes may use without a warning.
const busyShareMax = 0.25

// warnIfBusy marks the results of a busy machine, because other load distorts even the ratios within one round.
// Only the first call measures, before any lab adds its own load.
var warnIfBusy = sync.OnceValue(func() error {
	proc, err := procfs.NewDefaultFS()
	if err != nil {
		return err
	}
	before, errBefore := proc.Stat()
	time.Sleep(time.Second)
	after, errAfter := proc.Stat()
	if err := errors.Join(errBefore, errAfter); err != nil {
		return err
	}
	if share := busyShare(before.CPUTotal, after.CPUTotal); share > busyShareMax {
		fmt.Printf("WARNING: other processes use %.0f%% of the CPUs, which distorts the results: "+
			"repeat the benchmark on an idle machine\n", 100*share)
	}
	return nil
})

// busyShare returns the share of the time between two samples in which the CPUs were unavailable.
func busyShare(before, after procfs.CPUStat) float64 {
	// User and Nice include the time of virtual machines.
	used := func(s procfs.CPUStat) float64 { return s.User + s.Nice + s.System + s.IRQ + s.SoftIRQ + s.Steal }
	busy, idle := used(after)-used(before), after.Idle+after.Iowait-before.Idle-before.Iowait
	return busy / (busy + idle)
}
