package main

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"runtime"
	"time"

	"shoal/internal/wait"
	"shoal/test/framework/failover"
	"shoal/test/framework/lab"
	"shoal/test/framework/load"
	"shoal/test/framework/web"
)

const (
	// steadyPause is the time between two connections to one address while no takeover is expected.
	steadyPause = 20 * time.Millisecond
	loopsPerCPU = 8
)

// countTakeovers prints the takeovers on all hosts, and the failed connections, while event runs n times.
func (b *bench) countTakeovers(
	ctx context.Context, title string, list []contender, n int, event func(int) error,
) error {
	if _, err := b.settle(ctx, list...); err != nil {
		return err
	}
	prober := load.Start(ctx, steadyPause/time.Duration(len(list)), b.routes(load.Timeout, list)...)
	defer prober.Stop()
	changes, err := failover.Watch(b.lab, addrsOf(list), func() error {
		for i := range n {
			if err := event(i); err != nil {
				return err
			}
			if _, err := b.settle(ctx, shoal); err != nil {
				return err
			}
		}
		// A takeover would follow the last advertisement after less than four intervals.
		return errors.Join(wait.Sleep(ctx, 4*interval), prober.WaitEnded(ctx, time.Now()))
	})
	if err != nil {
		return fmt.Errorf("%s: %w", title, err)
	}
	fmt.Println(title)
	for _, c := range list {
		taken := map[bool]int{}
		for _, change := range changes {
			if change.Addr == c.addr {
				taken[change.Taken]++
			}
		}
		fmt.Printf("  %-22s %d takeovers, %d releases, %s\n", c.name, taken[true], taken[false],
			failures(prober.Samples(), c))
	}
	return nil
}

// restarts restarts the holder's daemon, upgrades both candidates, and kills leaders.
func (b *bench) restarts(ctx context.Context) error {
	holder, err := b.settle(ctx, shoal)
	if err != nil {
		return err
	}
	next, err := web.OtherBuild(b.config.Shoald, b.config.Dir)
	if err != nil {
		return err
	}
	only, restarts, elections := []contender{shoal}, b.cuts*2/3, b.cuts/3
	title := fmt.Sprintf("%d restarts of the holder's daemon, by SIGTERM and SIGKILL in turn", restarts)
	err = b.countTakeovers(ctx, title, only, restarts, func(i int) error {
		stop := []func(context.Context, lab.Host) error{b.lab.StopDaemon, b.lab.KillDaemon}[i%2]
		return errors.Join(stop(ctx, holder), b.lab.StartDaemon(ctx, holder), b.lab.Ready(ctx))
	})
	if err != nil {
		return err
	}
	err = b.countTakeovers(ctx, "Upgrade of the holder and the backup to another build", only, 2, func(i int) error {
		h := []lab.Host{holder, b.other(holder)}[i]
		return errors.Join(failover.Upgrade(ctx, b.lab, h, next, waitTimeout), b.lab.Ready(ctx))
	})
	if err != nil {
		return err
	}
	return b.countTakeovers(ctx, fmt.Sprintf("%d leader changes", elections), only, elections,
		func(int) error { return b.changeLeader(ctx) })
}

func (b *bench) changeLeader(ctx context.Context) error {
	old, err := b.lab.Leader(ctx)
	if err != nil {
		return err
	}
	if err := b.lab.KillDaemon(ctx, old); err != nil {
		return err
	}
	err = await(ctx, "another leader", func(ctx context.Context) error {
		leader, err := b.lab.Leader(ctx)
		if err == nil && leader == old {
			return fmt.Errorf("%s is still the leader", old.Name)
		}
		return err
	})
	return errors.Join(err, b.lab.Heal(ctx))
}

// cpuLoad runs busy loops at the default priority, which is also the priority of the daemons and of the client.
func (b *bench) cpuLoad(ctx context.Context) error {
	if err := b.addKeepalived(ctx); err != nil {
		return err
	}
	loops := loopsPerCPU * runtime.NumCPU()
	title := fmt.Sprintf("%s of %d busy loops on %d CPUs", b.load, loops, runtime.NumCPU())
	return b.countTakeovers(ctx, title, contenders, 1, func(int) error {
		ctx, cancel := context.WithCancel(ctx)
		var started []*exec.Cmd
		defer func() {
			cancel()
			for _, cmd := range started {
				_ = cmd.Wait() // reports the signal
			}
		}()
		for range loops {
			// The loop also ends if this process is killed.
			cmd := exec.CommandContext(ctx, "sh", "-c", "while kill -0 $PPID; do :; done")
			if err := cmd.Start(); err != nil {
				return fmt.Errorf("start a busy loop: %w", err)
			}
			started = append(started, cmd)
		}
		return wait.Sleep(ctx, b.load)
	})
}
