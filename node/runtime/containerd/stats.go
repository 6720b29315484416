package containerd

import (
	"context"
	"fmt"

	cgroup1 "github.com/containerd/cgroups/v3/cgroup1/stats"
	cgroup2 "github.com/containerd/cgroups/v3/cgroup2/stats"
	"github.com/containerd/containerd/api/services/tasks/v1"
	"github.com/containerd/errdefs"
	"github.com/containerd/errdefs/pkg/errgrpc"
	"github.com/containerd/typeurl/v2"
	dockercontainer "github.com/moby/moby/api/types/container"

	"shoal/node/runtime"
)

// Stats reads once what the container uses. The shim reads the container's cgroup, whichever version it has.
func (r *Runtime) Stats(ctx context.Context, id string) (out dockercontainer.StatsResponse, err error) {
	c, err := r.find(id)
	if err != nil {
		return out, err
	}
	if r.read(c).State != runtime.Running {
		return out, runtime.NotRunning(id)
	}
	answer, err := r.client.TaskService().Metrics(r.scope(ctx), &tasks.MetricsRequest{Filters: []string{"id==" + id}})
	if err = errgrpc.ToNative(err); err != nil && !errdefs.IsNotFound(err) {
		return out, fmt.Errorf("read the resource usage of container %s: %w", id, err)
	}
	if err != nil || len(answer.Metrics) != 1 || answer.Metrics[0].Data == nil {
		return out, runtime.NotRunning(id)
	}
	found, err := typeurl.UnmarshalAny(answer.Metrics[0].Data)
	if err != nil {
		return out, fmt.Errorf("decode the resource usage of container %s: %w", id, err)
	}
	out.Read = answer.Metrics[0].Timestamp.AsTime()
	switch m := found.(type) {
	case *cgroup1.Metrics:
		addCgroup1(&out, m)
	case *cgroup2.Metrics:
		addCgroup2(&out, m)
	default:
		return out, fmt.Errorf("containerd returned the resource usage of container %s as the unexpected type %T",
			id, found)
	}
	return out, nil
}

func addCgroup1(out *dockercontainer.StatsResponse, m *cgroup1.Metrics) {
	if cpu := m.CPU; cpu != nil && cpu.Usage != nil {
		out.CPUStats.CPUUsage = dockercontainer.CPUUsage{
			TotalUsage: cpu.Usage.Total, PercpuUsage: cpu.Usage.PerCPU,
			UsageInKernelmode: cpu.Usage.Kernel, UsageInUsermode: cpu.Usage.User,
		}
	}
	if t := m.CPU.GetThrottling(); t != nil {
		out.CPUStats.ThrottlingData = dockercontainer.ThrottlingData{
			Periods: t.Periods, ThrottledPeriods: t.ThrottledPeriods, ThrottledTime: t.ThrottledTime,
		}
	}
	if memory := m.Memory; memory != nil {
		out.MemoryStats = dockercontainer.MemoryStats{
			Usage: memory.GetUsage().GetUsage(), MaxUsage: memory.GetUsage().GetMax(),
			Limit: memory.GetUsage().GetLimit(), Failcnt: memory.GetUsage().GetFailcnt(),
			Stats: memoryStats1(memory),
		}
	}
	if m.Pids != nil {
		out.PidsStats = dockercontainer.PidsStats{Current: m.Pids.Current, Limit: m.Pids.Limit}
	}
	if io := m.Blkio; io != nil {
		out.BlkioStats = dockercontainer.BlkioStats{
			IoServiceBytesRecursive: blockEntries(io.IoServiceBytesRecursive),
			IoServicedRecursive:     blockEntries(io.IoServicedRecursive),
			IoQueuedRecursive:       blockEntries(io.IoQueuedRecursive),
			IoServiceTimeRecursive:  blockEntries(io.IoServiceTimeRecursive),
			IoWaitTimeRecursive:     blockEntries(io.IoWaitTimeRecursive),
			IoMergedRecursive:       blockEntries(io.IoMergedRecursive),
			IoTimeRecursive:         blockEntries(io.IoTimeRecursive),
			SectorsRecursive:        blockEntries(io.SectorsRecursive),
		}
	}
}

// memoryStats1 returns the lines of memory.stat under the names that the kernel has for them.
func memoryStats1(m *cgroup1.MemoryStat) map[string]uint64 {
	return map[string]uint64{
		"cache": m.Cache, "rss": m.RSS, "rss_huge": m.RSSHuge, "mapped_file": m.MappedFile, "dirty": m.Dirty,
		"writeback": m.Writeback, "pgpgin": m.PgPgIn, "pgpgout": m.PgPgOut, "pgfault": m.PgFault,
		"pgmajfault": m.PgMajFault, "inactive_anon": m.InactiveAnon, "active_anon": m.ActiveAnon,
		"inactive_file": m.InactiveFile, "active_file": m.ActiveFile, "unevictable": m.Unevictable,
		"hierarchical_memory_limit": m.HierarchicalMemoryLimit, "hierarchical_memsw_limit": m.HierarchicalSwapLimit,
		"total_cache": m.TotalCache, "total_rss": m.TotalRSS, "total_rss_huge": m.TotalRSSHuge,
		"total_mapped_file": m.TotalMappedFile, "total_dirty": m.TotalDirty, "total_writeback": m.TotalWriteback,
		"total_pgpgin": m.TotalPgPgIn, "total_pgpgout": m.TotalPgPgOut, "total_pgfault": m.TotalPgFault,
		"total_pgmajfault": m.TotalPgMajFault, "total_inactive_anon": m.TotalInactiveAnon,
		"total_active_anon": m.TotalActiveAnon, "total_inactive_file": m.TotalInactiveFile,
		"total_active_file": m.TotalActiveFile, "total_unevictable": m.TotalUnevictable,
	}
}

func blockEntries(entries []*cgroup1.BlkIOEntry) []dockercontainer.BlkioStatEntry {
	out := make([]dockercontainer.BlkioStatEntry, 0, len(entries))
	for _, e := range entries {
		out = append(out, dockercontainer.BlkioStatEntry{Major: e.Major, Minor: e.Minor, Op: e.Op, Value: e.Value})
	}
	return out
}

// microsecond in nanoseconds: cgroup v2 counts in the former, Docker in the latter.
const microsecond = 1000

func addCgroup2(out *dockercontainer.StatsResponse, m *cgroup2.Metrics) {
	if cpu := m.CPU; cpu != nil {
		out.CPUStats.CPUUsage = dockercontainer.CPUUsage{
			TotalUsage: cpu.UsageUsec * microsecond, UsageInKernelmode: cpu.SystemUsec * microsecond,
			UsageInUsermode: cpu.UserUsec * microsecond,
		}
		out.CPUStats.ThrottlingData = dockercontainer.ThrottlingData{
			Periods: cpu.NrPeriods, ThrottledPeriods: cpu.NrThrottled, ThrottledTime: cpu.ThrottledUsec * microsecond,
		}
	}
	if memory := m.Memory; memory != nil {
		out.MemoryStats = dockercontainer.MemoryStats{
			Usage: memory.Usage, Limit: memory.UsageLimit, Failcnt: m.MemoryEvents.GetOom(),
			Stats: memoryStats2(memory),
		}
	}
	if m.Pids != nil {
		out.PidsStats = dockercontainer.PidsStats{Current: m.Pids.Current, Limit: m.Pids.Limit}
	}
	for _, e := range m.Io.GetUsage() {
		out.BlkioStats.IoServiceBytesRecursive = append(out.BlkioStats.IoServiceBytesRecursive,
			dockercontainer.BlkioStatEntry{Major: e.Major, Minor: e.Minor, Op: "read", Value: e.Rbytes},
			dockercontainer.BlkioStatEntry{Major: e.Major, Minor: e.Minor, Op: "write", Value: e.Wbytes})
	}
}

func memoryStats2(m *cgroup2.MemoryStat) map[string]uint64 {
	return map[string]uint64{
		"anon": m.Anon, "file": m.File, "kernel_stack": m.KernelStack, "slab": m.Slab, "sock": m.Sock,
		"shmem": m.Shmem, "file_mapped": m.FileMapped, "file_dirty": m.FileDirty, "file_writeback": m.FileWriteback,
		"anon_thp": m.AnonThp, "inactive_anon": m.InactiveAnon, "active_anon": m.ActiveAnon,
		"inactive_file": m.InactiveFile, "active_file": m.ActiveFile, "unevictable": m.Unevictable,
		"slab_reclaimable": m.SlabReclaimable, "slab_unreclaimable": m.SlabUnreclaimable, "pgfault": m.Pgfault,
		"pgmajfault": m.Pgmajfault, "workingset_refault": m.WorkingsetRefault,
		"workingset_activate": m.WorkingsetActivate, "workingset_nodereclaim": m.WorkingsetNodereclaim,
		"pgrefill": m.Pgrefill, "pgscan": m.Pgscan, "pgsteal": m.Pgsteal, "pgactivate": m.Pgactivate,
		"pgdeactivate": m.Pgdeactivate, "pglazyfree": m.Pglazyfree, "pglazyfreed": m.Pglazyfreed,
		"thp_fault_alloc": m.ThpFaultAlloc, "thp_collapse_alloc": m.ThpCollapseAlloc,
	}
}
