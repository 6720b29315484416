package main

import (
	"fmt"
	"slices"
	"time"

	"shoal/bench/stats"
)

// row is what was measured with one number of services and of clients.
type row struct {
	services, clients int
	// drains has the times of changes where one backend begins or ends to drain. removed has the times where a task
	// ends, which include the search for its connections. added has the times where a new task is ready.
	drains, removed, added []time.Duration
	// garbage is the number of bytes that the process allocates per change in drains.
	garbage uint64
	// step has the times until the node was through with a change, with all names.
	step []time.Duration
	// first is the time until the kernel had everything.
	first time.Duration
	// compare is the time that a new process takes to compare everything with the kernel.
	compare time.Duration
	// idle is the part of one processor that the node took while nothing changed.
	idle float64
}

// report prints rows as they come, with what each costs compared with the first one.
type report struct {
	balancer string
	base     *row
}

func (r *report) head() {
	fmt.Printf("from a change in the endpoint table to the kernel, balancer %s; × compares with the first line\n",
		r.balancer)
	fmt.Printf("%8s %7s  %-26s %-26s %-26s %-17s %9s %9s %9s %8s\n", "services", "clients", "drains: p50, p99",
		"removed: p50, p99", "added: p50, p99", "all: p50, p99", "kB/drain", "first", "compare", "idle")
}

func (r *report) add(m row) {
	if r.base == nil {
		r.base = &m
	}
	fmt.Printf("%8d %7d  %-26s %-26s %-26s %-17s %9d %9s %9s %7.1f%%\n", m.services, m.clients,
		quantiles(m.drains, r.base.drains), quantiles(m.removed, r.base.removed),
		quantiles(m.added, r.base.added), quantiles(m.step, nil), m.garbage/1000,
		text(m.first), text(m.compare), 100*m.idle)
}

// quantiles returns the median and the 99th percentile, and the factor between this median and that of base.
func quantiles(times, base []time.Duration) string {
	sorted, sortedBase := slices.Sorted(slices.Values(times)), slices.Sorted(slices.Values(base))
	median := stats.Quantile(sorted, 0.5)
	out := text(median) + " " + text(stats.Quantile(sorted, 0.99))
	if b := stats.Quantile(sortedBase, 0.5); b > 0 {
		out += fmt.Sprintf(" (%.1f×)", float64(median)/float64(b))
	}
	return out
}

func text(d time.Duration) string { return fmt.Sprintf("%.2fms", float64(d.Microseconds())/1000) }
