package containerd

import (
	"cmp"
	"math"

	"github.com/opencontainers/runtime-spec/specs-go"

	"shoal/node/runtime"
)

const (
	// cpuPeriod is the CFS period in microseconds that CPU limits refer to.
	cpuPeriod = 100_000
	// leastCPU is the least limit in 1e-9 CPUs that the kernel takes with that period: a quota of 1 ms.
	leastCPU = 1e7
	// maxPids is the largest number of processes that the kernel can limit (PID_MAX_LIMIT).
	maxPids = 1 << 22
)

// setLimits sets the limits that a container has. swap says whether the kernel limits swap space: if not, runc would
// fail to set a limit.
func setLimits(resources *specs.LinuxResources, limits runtime.Limits, swap bool) {
	if cpu := cpuLimits(limits); cpu != (specs.LinuxCPU{}) {
		resources.CPU = &cpu
	}
	if limits.MemoryBytes > 0 {
		resources.Memory = &specs.LinuxMemory{Limit: &limits.MemoryBytes}
		if swap {
			resources.Memory.Swap = new(memoryAndSwap(limits))
		}
	}
	if limits.ReservedBytes > 0 {
		resources.Memory = cmp.Or(resources.Memory, &specs.LinuxMemory{})
		resources.Memory.Reservation = &limits.ReservedBytes
	}
	if limits.DiskWeight > 0 {
		resources.BlockIO = &specs.LinuxBlockIO{Weight: &limits.DiskWeight}
	}
	if limits.Pids > 0 {
		resources.Pids = &specs.LinuxPids{Limit: new(min(limits.Pids, maxPids))}
	}
}

func cpuLimits(limits runtime.Limits) specs.LinuxCPU {
	cpu := specs.LinuxCPU{Cpus: limits.CPUs, Mems: limits.Mems}
	if limits.CPUShares > 0 {
		cpu.Shares = new(uint64(limits.CPUShares))
	}
	period, quota := cmp.Or(limits.CPUPeriod, cpuPeriod), cmp.Or(limits.CPUQuota, -1)
	if limits.NanoCPUs > 0 {
		if limits.NanoCPUs < leastCPU {
			period *= 10
		}
		quota = limits.NanoCPUs * period / 1e9
	}
	if limits.NanoCPUs > 0 || limits.CPUQuota > 0 || limits.CPUPeriod > 0 {
		cpu.Period, cpu.Quota = new(uint64(period)), &quota
	}
	return cpu
}

// setDiskLimits sets the limits on single disks. runc cannot change them while the container runs.
func setDiskLimits(resources *specs.LinuxResources, limits runtime.Limits) error {
	for _, d := range limits.Disks {
		major, minor, err := d.Device()
		if err != nil {
			return err
		}
		if d.Value == 0 { // no limit; cgroup v2 refuses the number
			continue
		}
		resources.BlockIO = cmp.Or(resources.BlockIO, &specs.LinuxBlockIO{})
		io, device := resources.BlockIO, specs.LinuxBlockIODevice{Major: major, Minor: minor}
		rate := specs.LinuxThrottleDevice{LinuxBlockIODevice: device, Rate: d.Value}
		switch d.Kind {
		case runtime.WeightOnDisk:
			io.WeightDevice = append(io.WeightDevice,
				specs.LinuxWeightDevice{LinuxBlockIODevice: device, Weight: new(uint16(d.Value))})
		case runtime.ReadBytes:
			io.ThrottleReadBpsDevice = append(io.ThrottleReadBpsDevice, rate)
		case runtime.WriteBytes:
			io.ThrottleWriteBpsDevice = append(io.ThrottleWriteBpsDevice, rate)
		case runtime.Reads:
			io.ThrottleReadIOPSDevice = append(io.ThrottleReadIOPSDevice, rate)
		case runtime.Writes:
			io.ThrottleWriteIOPSDevice = append(io.ThrottleWriteIOPSDevice, rate)
		}
	}
	return nil
}

// memoryAndSwap returns the limit of memory and swap space together, as runc has it for both versions of cgroups; -1 is
// no limit.
func memoryAndSwap(limits runtime.Limits) int64 {
	switch swap := limits.SwapBytes; {
	case swap == nil:
		return addLimits(limits.MemoryBytes, limits.MemoryBytes)
	case *swap < 0:
		return -1
	default:
		return addLimits(limits.MemoryBytes, *swap)
	}
}

// addLimits returns the sum of two limits, -1 if it is beyond all numbers.
func addLimits(a, b int64) int64 {
	if b > math.MaxInt64-a {
		return -1
	}
	return a + b
}
