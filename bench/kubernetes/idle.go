package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/procfs"

	"shoal/internal/wait"
	"shoal/test/framework/lab"
)

const mib = 1 << 20

// uncounted are the application and the processes of this benchmark's scripts.
var uncounted = []string{application, "unshare", "tini", "sh", "cat"}

// partNames replaces unclear process names. shoald starts its helpers as /proc/self/exe.
var partNames = map[string]string{"exe": "shoald", pause: "pause", "kube-controller": "kube-controller-manager"}

// usage is what both nodes of an idle cluster use.
type usage struct {
	cpuPercent float64
	// parts contains the MiB of each program, and of the eBPF maps. total is their sum.
	parts map[string]float64
	total float64
}

func (b *bench) measureIdle(ctx context.Context) error {
	b.table("Memory and idle CPU", fmt.Sprintf(`Both nodes without the application, over %[1]s after a rest of %[1]s.
Memory is PSS plus eBPF maps, without other kernel memory. Shoal's nodes share one containerd, and Kubernetes has two.`,
		b.idle))
	if err := b.idleRows(ctx, "empty"); err != nil {
		return err
	}
	s := b.define(service{replicas: b.replicas})
	err := b.each(ctx, func(ctx context.Context, _ int, c *cluster) error {
		_, err := c.start(ctx, s)
		return err
	})
	if err != nil {
		return err
	}
	return errors.Join(b.idleRows(ctx, countReplicas(b.replicas)), b.clear(ctx, s))
}

func (b *bench) idleRows(ctx context.Context, state string) error {
	used := make([]usage, len(b.clusters))
	err := b.each(ctx, func(ctx context.Context, i int, c *cluster) (err error) {
		before, beforeErr := c.cpuAfter(ctx, b.idle)
		after, afterErr := c.cpuAfter(ctx, b.idle)
		used[i], err = c.memory()
		used[i].cpuPercent = 100 * float64(after-before) / float64(b.idle)
		return errors.Join(beforeErr, afterErr, err)
	})
	if err != nil {
		return err
	}
	b.row("Idle CPU, "+state+" (% of a core)", func(i int) string { return fmt.Sprintf("%.1f", used[i].cpuPercent) })
	b.row("Memory, "+state+" (MiB)", func(i int) string { return fmt.Sprintf("%.0f", used[i].total) })
	b.row("Parts of that memory", func(i int) string {
		var parts []string
		for _, name := range slices.Sorted(maps.Keys(used[i].parts)) {
			parts = append(parts, fmt.Sprintf("%s %.0f", name, used[i].parts[name]))
		}
		return strings.Join(parts, ", ")
	})
	return nil
}

// cpuAfter waits, and returns the CPU time of the daemons so far, including their child processes that have exited.
func (c *cluster) cpuAfter(ctx context.Context, delay time.Duration) (total time.Duration, err error) {
	if err := wait.Sleep(ctx, delay); err != nil {
		return 0, err
	}
	for _, cgroup := range c.daemons {
		stat, err := os.ReadFile(cgroup + "/cpu.stat")
		if err != nil {
			return 0, err
		}
		var microseconds int64
		if _, err := fmt.Sscanf(string(stat), "usage_usec %d", &microseconds); err != nil {
			return 0, fmt.Errorf("read the CPU time of %s: %w", cgroup, err)
		}
		total += time.Duration(microseconds) * time.Microsecond
	}
	return total, nil
}

func (c *cluster) memory() (usage, error) {
	names, err := c.processes()
	if err != nil {
		return usage{}, err
	}
	maps.DeleteFunc(names, func(_ int, name string) bool { return slices.Contains(uncounted, name) })
	bytes, err := lab.BPFMapBytes(slices.Collect(maps.Keys(names))...)
	if err != nil {
		return usage{}, err
	}
	u := usage{parts: map[string]float64{"eBPF maps": float64(bytes) / mib}, total: float64(bytes) / mib}
	for pid, name := range names {
		var rollup procfs.ProcSMapsRollup
		process, err := procfs.NewProc(pid)
		if err == nil {
			rollup, err = process.ProcSMapsRollup()
		}
		if ignoreGone(err) != nil {
			return usage{}, err
		}
		u.parts[cmp.Or(partNames[name], name)] += float64(rollup.Pss) / mib
		u.total += float64(rollup.Pss) / mib
	}
	return u, nil
}
