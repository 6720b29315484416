package main

import (
	"fmt"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"shoal/bench/stats"
	"shoal/overlay/netns"
)

const focusCost = "cost"

// costScenarios are the paths whose CPU cost focusCost measures.
var costScenarios = []string{"port-local", "port-remote", "port-udp", "vip-remote"}

// nameBefore is the contender that runs the shoald of the flag -before.
const nameBefore = nameShoal + "+ebpf" + beforeSuffix

const beforeSuffix = ", before"

// realTimeVariable makes clients and servers run with a real-time priority. Otherwise the Go runtime's monitor thread
// interrupts almost every request, and the number of context switches varies.
const realTimeVariable = "SHOAL_BENCH_REAL_TIME"

// withPriority runs the loop of a client or server. Only its own thread receives the real-time priority.
func withPriority(loop func() error) error {
	if os.Getenv(realTimeVariable) == "" {
		return loop()
	}
	return netns.Do("/proc/self/ns/net", func() error { // keeps the loop on one thread
		policy := unix.SchedAttr{Policy: unix.SCHED_FIFO, Priority: 1, Flags: unix.SCHED_FLAG_RESET_ON_FORK}
		if err := unix.SchedSetAttr(0, &policy, 0); err != nil {
			return fmt.Errorf("set a real-time priority: %w", err)
		}
		return loop()
	})
}

// costReport compares a contender with Shoal's eBPF datapath.
type costReport struct {
	Scenario, Contender string
	// Rate is Shoal's request rate, divided by the contender's.
	Rate figure
	// Lowest and Quartile are the nanoseconds per request in the fastest round and at the first quartile. On one busy
	// CPU, that is the median response time divided by the number of connections. Other runnable processes only ever
	// add work, so the fastest rounds agree best.
	Lowest, Quartile float64
}

func costKeys() (out []key) {
	for _, scenario := range costScenarios {
		for _, contender := range []string{nameDirect, nameRaw, nameBefore, withEBPF(nameShoal)} {
			out = append(out, key{scenario, contender, valueRequests})
		}
	}
	return out
}

func compareCosts(rounds []round, conns int) (out []costReport) {
	for _, k := range costKeys() {
		var costs []float64
		for _, r := range rounds {
			if micros, ok := r.values[key{k.scenario, k.contender, valueLoadedP50}]; ok {
				costs = append(costs, 1000*micros/float64(conns))
			}
		}
		if len(costs) == 0 {
			continue
		}
		slices.Sort(costs)
		rate := compare(rounds, key{k.scenario, withEBPF(nameShoal), valueRequests}, k)
		out = append(out, costReport{k.scenario, k.contender, rate, costs[0], stats.Quantile(costs, 0.25)})
	}
	return out
}

// writeCosts writes the table of the costs in Markdown.
func writeCosts(b *strings.Builder, costs []costReport) {
	if len(costs) == 0 {
		return
	}
	b.WriteString("\n### Cost of a request on one CPU. With make bench-vm, a nanosecond is one instruction.\n\n" +
		"| Scenario | Contender | Lowest, ns | First quartile, ns | Shoal's requests/s ÷ contender's |\n" +
		"|---|---|---|---|---|\n")
	for _, c := range costs {
		fmt.Fprintf(b, "| %s | %s | %.0f | %.0f | %s |\n", c.Scenario, c.Contender, c.Lowest, c.Quartile,
			ratioCell(c.Rate))
	}
}
