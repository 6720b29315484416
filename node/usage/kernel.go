//go:build linux

package usage

import (
	"errors"

	"github.com/prometheus/procfs"

	"shoal/dataplane/activator"
	"shoal/dataplane/netpolicy"
	"shoal/dataplane/sockdiag"
)

// Kernel is the Machine on which this process runs.
type Kernel struct {
	// NamespacePath returns where the network namespace of a task is mounted.
	NamespacePath func(taskID string) string
	// Policy returns the network policy of a task. Connections that it denies do not count as use.
	Policy func(taskID string) netpolicy.Task
}

// Totals implements Machine.
func (Kernel) Totals() (Totals, error) {
	proc, err := procfs.NewDefaultFS()
	if err != nil {
		return Totals{}, err
	}
	stat, err := proc.Stat()
	if err != nil {
		return Totals{}, err
	}
	memory, err := proc.Meminfo()
	if err != nil {
		return Totals{}, err
	}
	if memory.MemTotal == nil || memory.MemAvailable == nil || *memory.MemTotal == 0 {
		return Totals{}, errors.New("/proc/meminfo lacks MemTotal or MemAvailable")
	}
	cpu := stat.CPUTotal
	busy := cpu.User + cpu.System + cpu.IRQ + cpu.SoftIRQ + cpu.Steal
	return Totals{
		BusySeconds: busy, AllSeconds: busy + cpu.Nice + cpu.Idle + cpu.Iowait,
		MemoryUsed: 1 - float64(*memory.MemAvailable)/float64(*memory.MemTotal),
	}, nil
}

// Clients implements Machine.
func (k Kernel) Clients(taskID string) (int, error) { return sockdiag.Clients(k.NamespacePath(taskID)) }

// Listen implements Machine.
func (k Kernel) Listen(taskID string) (Listener, error) {
	return activator.Listen(k.NamespacePath(taskID), func() netpolicy.Task { return k.Policy(taskID) })
}
