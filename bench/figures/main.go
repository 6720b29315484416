// Command figures measures a running lab: how long writes pause when the leader is killed, how long a new service takes
// to respond on every host, and the memory usage of the daemons. Every run has a time limit and restores the lab's
// state.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"slices"
	"time"

	"shoal/bench/harness"
	"shoal/bench/stats"
	"shoal/test/framework/lab"
)

const usage = `usage: figures [-dir DIR] COMMAND

  leader [-kills N]    kill -9 the leader N times under a write every 10 ms
  create [-rounds N]   create a service of 3 replicas until all answer on every host
  recreate [-rounds N] remove a service and its network and make both again at once
  rolling [-updates N] [-rate N]
                       update a service of 8 replicas N times under load; no request may be lost
  chaos [-kills N -cuts N -seed N]
                       kill N tasks and cut N hosts' power at random under load, and explain every failed request
  nodeloss [-rounds N] [-overload DURATION]
                       count the requests lost when a host is disconnected, and the false failovers under CPU load
  powercut [-cuts N] HOST...
                       cut the power of the hosts N times under writes; needs a lab with disks (labctl up -disk xfs)
  stopped [-for DURATION] [-host HOST] [-alone]
                       stop and then kill the daemon of a host for a while under requests and lookups; none may be lost
  calm [-rate N]       drain a host, take it back, update and scale out under load; no request may be lost
  autoscale [-picture FILE]
                       let a service follow a load that rises, falls and jumps, for four minutes
  wake [-rounds N]     let a service scale to zero N times, and measure its first request
  damage [-host HOST]  detach each program of a host's data path and empty each map under requests
`

func main() { harness.Main("figures", run) }

func run(ctx context.Context) error {
	dir := flag.String("dir", lab.DefaultDir, "the lab's directory")
	flag.Usage = func() { fmt.Fprint(os.Stderr, usage) }
	flag.Parse()
	args := flag.Args()
	if len(args) == 0 {
		flag.Usage()
		return fmt.Errorf("no command")
	}
	l, err := lab.Open(*dir)
	if err != nil {
		return err
	}
	flags := flag.NewFlagSet(args[0], flag.ExitOnError)
	parse := func() error {
		if err := flags.Parse(args[1:]); err != nil || flags.NArg() == 0 {
			return err
		}
		return fmt.Errorf("%s: unexpected argument %q", args[0], flags.Arg(0))
	}
	switch args[0] {
	case "leader":
		kills := flags.Int("kills", 20, "how often the leader is killed")
		if err := parse(); err != nil {
			return err
		}
		return leader(ctx, l, *kills)
	case "powercut":
		return powerCuts(ctx, l, flags, args[1:])
	case "create":
		rounds := flags.Int("rounds", 10, "how often a service is created")
		if err := parse(); err != nil {
			return err
		}
		return create(ctx, l, *rounds)
	case "recreate":
		rounds := flags.Int("rounds", 50, "how often service and network are removed and made again")
		if err := parse(); err != nil {
			return err
		}
		return recreate(ctx, l, *rounds)
	case "rolling":
		updates := flags.Int("updates", 30, "how often the service is updated")
		rate := flags.Int("rate", 500, "requests a second, 1 or more")
		if err := parse(); err != nil {
			return err
		}
		return rolling(ctx, l, *updates, max(*rate, 1))
	case "chaos":
		kills := flags.Int("kills", 200, "how many tasks are killed")
		cuts := flags.Int("cuts", 20, "how many hosts lose their power")
		seed := flags.Uint64("seed", uint64(time.Now().UnixNano()), "which of them")
		if err := parse(); err != nil {
			return err
		}
		return chaos(ctx, l, *kills, *cuts, *seed)
	case "nodeloss":
		rounds := flags.Int("rounds", 10, "how often the host is disconnected")
		overload := flags.Duration("overload", time.Minute, "how long the CPUs are overloaded first")
		if err := parse(); err != nil {
			return err
		}
		return nodeLoss(ctx, l, *rounds, *overload)
	case "calm", "autoscale", "wake":
		return byLoad(ctx, l, flags, parse)
	case "stopped", "damage":
		return onHost(ctx, l, flags, parse)
	}
	return fmt.Errorf("unknown command %q", args[0])
}

// byLoad runs a command in which tasks come, go and move by themselves.
func byLoad(ctx context.Context, l *lab.Lab, flags *flag.FlagSet, parse func() error) error {
	var do func() error
	switch flags.Name() {
	case "calm":
		rate := flags.Int("rate", 200, "requests a second, 1 or more")
		do = func() error { return calm(ctx, l, max(*rate, 1)) }
	case "autoscale":
		picture := flags.String("picture", "autoscale.svg", "where the picture goes")
		do = func() error { return autoscale(ctx, l, *picture) }
	default:
		rounds := flags.Int("rounds", 10, "how often the service wakes, 1 or more")
		do = func() error { return wake(ctx, l, max(*rounds, 1)) }
	}
	if err := parse(); err != nil {
		return err
	}
	return do()
}

// onHost runs a command that does harm to one host.
func onHost(ctx context.Context, l *lab.Lab, flags *flag.FlagSet, parse func() error) error {
	host := flags.String("host", "h2", "which host")
	harm := damage
	if flags.Name() == "stopped" {
		away := flags.Duration("for", time.Minute, "how long the daemon is away each time")
		alone := flags.Bool("alone", false, "all tasks of the service are on that host")
		harm = func(ctx context.Context, l *lab.Lab, h lab.Host) error { return stopped(ctx, l, h, *away, *alone) }
	}
	if err := parse(); err != nil {
		return err
	}
	victim, err := l.Host(*host)
	if err != nil {
		return err
	}
	return harm(ctx, l, victim)
}

func distribution(values []time.Duration) string {
	v := slices.Sorted(slices.Values(values))
	ms := func(q float64) int64 { return stats.Quantile(v, q).Milliseconds() }
	return fmt.Sprintf("min %d ms, median %d ms, p90 %d ms, p99 %d ms, max %d ms (n=%d)",
		ms(0), ms(0.5), ms(0.9), ms(0.99), ms(1), len(v))
}
