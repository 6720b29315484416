package runtime

import (
	"fmt"
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"shoal/node/runtime/cgroup"
)

// Limits bound a container. Zero is unlimited, or the kernel's default.
type Limits struct {
	NanoCPUs    int64 // 1e-9 CPUs
	MemoryBytes int64
	Pids        int64
	// SwapBytes is the swap space beside MemoryBytes, -1 for no limit. Nil is as much as MemoryBytes.
	SwapBytes *int64 `json:",omitempty"`
	// ReservedBytes is the memory that the kernel takes from the container last when the node runs short.
	ReservedBytes int64 `json:",omitempty"`
	// CPUShares is the container's weight against others that want a processor; they have 1024.
	CPUShares int64 `json:",omitempty"`
	// CPUQuota is the processor time that the container gets in each CPUPeriod, both in microseconds; -1 is no limit.
	// They exclude NanoCPUs.
	CPUPeriod, CPUQuota int64 `json:",omitempty"`
	// CPUs and Mems are the processors and memory nodes that the container may use, such as 0-3,8.
	CPUs, Mems string `json:",omitempty"`
	// DiskWeight is the container's weight against others that want a disk.
	DiskWeight uint16      `json:",omitempty"`
	Disks      []DiskLimit `json:",omitempty"`
}

// DiskLimit bounds a container's use of one disk.
type DiskLimit struct {
	Kind DiskLimitKind
	// Path is the disk's block device on the node.
	Path  string
	Value uint64
}

// DiskLimitKind says what the value of a DiskLimit is. It is the name of the flag of docker run.
type DiskLimitKind string

// The kinds: a weight, bytes a second, and operations a second.
const (
	WeightOnDisk DiskLimitKind = "blkio-weight-device"
	ReadBytes    DiskLimitKind = "device-read-bps"
	WriteBytes   DiskLimitKind = "device-write-bps"
	Reads        DiskLimitKind = "device-read-iops"
	Writes       DiskLimitKind = "device-write-iops"
)

// The ranges that the kernel takes. Times are microseconds.
const (
	minShares, maxShares = 2, 1 << 18
	minPeriod, maxPeriod = 1_000, 1_000_000
	maxQuota             = 1<<44 - 1
	minWeight, maxWeight = 10, 1000
)

// Validate refuses limits that contradict each other, or that this node's kernel cannot enforce. runc would leave some
// of those out without a word.
func (l Limits) Validate() error {
	controllers := func() error { return l.checkControllers(cgroup.Supported()) }
	for _, check := range []func() error{l.checkRanges, controllers, l.checkSets, l.checkDisks} {
		if err := check(); err != nil {
			return err
		}
	}
	return nil
}

// outside reports whether a limit is set, and not within a range.
func outside(value, least, most int64) bool { return value != 0 && (value < least || value > most) }

func (l Limits) checkRanges() error {
	switch {
	case outside(l.CPUShares, minShares, maxShares):
		return Invalid("--cpu-shares must be between %d and %d, not %d", minShares, maxShares, l.CPUShares)
	case outside(l.CPUPeriod, minPeriod, maxPeriod):
		return Invalid("--cpu-period must be between %d and %d microseconds, not %d", minPeriod, maxPeriod, l.CPUPeriod)
	case l.CPUQuota != -1 && outside(l.CPUQuota, minPeriod, maxQuota):
		return Invalid("--cpu-quota must be between %d and %d microseconds, or -1 for no limit, not %d", minPeriod,
			int64(maxQuota), l.CPUQuota)
	case l.NanoCPUs > 0 && (l.CPUPeriod > 0 || l.CPUQuota > 0):
		return Invalid("Conflicting options: --cpus cannot be combined with --cpu-period or --cpu-quota")
	case l.ReservedBytes < 0:
		return Invalid("--memory-reservation must be a positive number of bytes, not %d", l.ReservedBytes)
	case l.MemoryBytes > 0 && l.ReservedBytes > l.MemoryBytes:
		return Invalid("Minimum memory limit can not be less than memory reservation limit: raise --memory, or lower " +
			"--memory-reservation")
	case outside(int64(l.DiskWeight), minWeight, maxWeight):
		return Invalid("--blkio-weight must be between %d and %d, not %d", minWeight, maxWeight, l.DiskWeight)
	}
	return nil
}

func (l Limits) checkControllers(has cgroup.Support) error {
	switch {
	case (l.NanoCPUs > 0 || l.CPUShares > 0 || l.CPUPeriod > 0 || l.CPUQuota > 0) && !has.CPU:
		return noController("cpu", "--cpus (--limit-cpu), --cpu-shares, --cpu-period and --cpu-quota")
	case (l.MemoryBytes > 0 || l.ReservedBytes > 0) && !has.Memory:
		return Invalid("the memory cgroup controller is disabled on this node: remove --memory (--limit-memory) and " +
			"--memory-reservation, or add cgroup_enable=memory to the kernel command line and reboot")
	case l.Pids > 0 && !has.Pids:
		return noController("pids", "--pids-limit (--limit-pids)")
	case l.ReservedBytes > 0 && !cgroup.KeepsReservations():
		return Invalid("the kernel of this node ignores memory reservations in cgroup v1: remove " +
			"--memory-reservation, or boot with cgroup v2")
	case l.DiskWeight > 0 && !cgroup.SupportedForDisks().Weight:
		return Invalid("the cgroups of this node do not support I/O weights: replace --blkio-weight with a rate " +
			"limit (--device-write-bps), or boot a kernel with cgroup v2 or the BFQ scheduler")
	}
	return nil
}

func noController(name, flags string) error {
	return Invalid("the %s cgroup controller is not available on this node: remove %s, or boot a kernel that "+
		"provides the controller", name, flags)
}

func (l Limits) checkSets() error {
	if l.CPUs == "" && l.Mems == "" {
		return nil
	}
	has := cgroup.AvailableSets()
	if has.CPUs == "" {
		return noController("cpuset", "--cpuset-cpus and --cpuset-mems")
	}
	if err := checkSet("--cpuset-cpus", l.CPUs, has.CPUs); err != nil {
		return err
	}
	return checkSet("--cpuset-mems", l.Mems, has.Mems)
}

// checkSet returns an error unless asked is a part of available. The kernel joins adjacent ranges in available.
func checkSet(flag, asked, available string) error {
	if asked == "" {
		return nil
	}
	for part := range strings.SplitSeq(asked, ",") {
		first, last, valid := parseRange(part)
		if !valid {
			return Invalid("%s must be a list such as 0-2,4, not %q", flag, asked)
		}
		within := false
		for has := range strings.SplitSeq(available, ",") {
			least, most, _ := parseRange(has)
			within = within || least <= first && last <= most
		}
		if !within {
			return Invalid("%s %s is not available: this node has %s", flag, asked, available)
		}
	}
	return nil
}

// parseRange parses 3 or 3-5.
func parseRange(text string) (first, last uint64, valid bool) {
	from, to, several := strings.Cut(text, "-")
	if !several {
		to = from
	}
	first, firstErr := strconv.ParseUint(from, 10, 32)
	last, lastErr := strconv.ParseUint(to, 10, 32)
	return first, last, firstErr == nil && lastErr == nil && first <= last
}

func (l Limits) checkDisks() error {
	for _, d := range l.Disks {
		if err := d.check(); err != nil {
			return err
		}
	}
	return nil
}

func (d DiskLimit) check() error {
	major, minor, err := d.Device()
	if err != nil {
		return err
	}
	sys := fmt.Sprintf("/sys/dev/block/%d:%d/", major, minor)
	if _, err := os.Stat(sys + "partition"); err == nil {
		return Invalid("--%s: %s is a partition, but the kernel limits only whole disks: specify the disk",
			d.Kind, d.Path)
	}
	if d.Kind != WeightOnDisk {
		if !cgroup.SupportedForDisks().Rate {
			return noController("io", "--"+string(d.Kind))
		}
		return nil
	}
	if outside(int64(d.Value), minWeight, maxWeight) {
		return Invalid("--%s must be between %d and %d, not %d", d.Kind, minWeight, maxWeight, d.Value)
	}
	if raw, err := os.ReadFile(sys + "queue/scheduler"); err != nil || !strings.Contains(string(raw), "[bfq]") {
		return Invalid("--%s requires the BFQ I/O scheduler, which %s does not use: write bfq to %squeue/scheduler, "+
			"or use a rate limit (--device-write-bps)", d.Kind, d.Path, sys)
	}
	return nil
}

// Device returns the numbers of the disk, which may differ after the node's next boot.
func (d DiskLimit) Device() (major, minor int64, err error) {
	var st unix.Stat_t
	if err := unix.Stat(d.Path, &st); err != nil || st.Mode&unix.S_IFMT != unix.S_IFBLK {
		return 0, 0, Invalid("--%s: %s is not a block device on this node: list the disks with lsblk -dp",
			d.Kind, d.Path)
	}
	return int64(unix.Major(st.Rdev)), int64(unix.Minor(st.Rdev)), nil
}
