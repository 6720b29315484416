package main

import (
	"context"
	"fmt"
	"os/exec"
	"strconv"
	"strings"
	"time"

	"shoal/bench/harness"
	"shoal/internal/wait"
	"shoal/test/framework/lab"
)

// settleTime excludes the self-tests and gossip that follow a join.
const settleTime = 10 * time.Second

// usage is the CPU time of a host's processes, and the bytes that its uplink has sent and received.
type usage struct{ seconds, bytes float64 }

func (b *bench) measureIdle(ctx context.Context) error {
	hosts := []lab.Host{b.without.Hosts()[1], b.with.Hosts()[1], b.with.Hosts()[2]}
	var samples [2][3]usage
	for i, pause := range []time.Duration{settleTime, b.idle} {
		if err := wait.Sleep(ctx, pause); err != nil {
			return err
		}
		for j, h := range hosts {
			u, err := readUsage(ctx, h)
			if err != nil {
				return fmt.Errorf("read the usage of %s: %w", h.Namespace, err)
			}
			samples[i][j] = u
		}
	}
	minus := func(a, b usage) usage { return usage{a.seconds - b.seconds, a.bytes - b.bytes} }
	used := func(i int) usage { return minus(samples[1][i], samples[0][i]) }
	row := func(name string, u usage, peers float64) {
		per := b.idle.Seconds() * peers
		fmt.Printf("  %-32s %6.2f%% of a CPU  %6.0f bytes/s\n", name, 100*u.seconds/per, u.bytes/per)
	}
	fmt.Printf("idle for %s: the host's processes without kernel threads, and all traffic in both directions\n", b.idle)
	row("worker without tunnel nodes", used(0), 1)
	row("worker with 2 tunnel nodes", used(1), 1)
	row("  difference per tunnel node", minus(used(1), used(0)), 2)
	row("tunnel node with 3 peers", used(2), 1)
	row("  per peer", used(2), 3)
	return nil
}

func readUsage(ctx context.Context, h lab.Host) (usage, error) {
	const counters = "/sys/class/net/eth0/statistics/"
	pids, err := netnsNumbers(ctx, "pids", h.Namespace)
	if err != nil {
		return usage{}, err
	}
	bytes, err := netnsNumbers(ctx, "exec", h.Namespace, "cat", counters+"rx_bytes", counters+"tx_bytes")
	if err != nil {
		return usage{}, err
	}
	cpu, err := harness.CPUTime(pids)
	return usage{cpu.Seconds(), float64(bytes[0] + bytes[1])}, err
}

// netnsNumbers returns the numbers that a subcommand of ip netns prints.
func netnsNumbers(ctx context.Context, args ...string) (numbers []int, err error) {
	out, err := exec.CommandContext(ctx, "ip", append([]string{"netns"}, args...)...).Output()
	for field := range strings.FieldsSeq(string(out)) {
		n, err := strconv.Atoi(field)
		if err != nil {
			return nil, err
		}
		numbers = append(numbers, n)
	}
	return numbers, err
}
