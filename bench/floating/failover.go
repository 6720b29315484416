package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/internal/wait"
	"shoal/test/framework/failover"
	"shoal/test/framework/lab"
	"shoal/test/framework/load"
)

const (
	// The time between two connection attempts to one address, after a power cut and during a move.
	cutPause, movePause = 5 * time.Millisecond, 2 * time.Millisecond
	// attemptTimeout limits the attempts in flight. Each occupies a thread.
	attemptTimeout = 200 * time.Millisecond
	// interval is the time between Shoal's advertisements.
	interval = 200 * time.Millisecond
)

// powerCuts cuts the power of the host that holds the addresses of all contenders. While the daemon of h1 is stopped,
// each cut leaves one of three managers.
func (b *bench) powerCuts(ctx context.Context) error {
	if err := b.addKeepalived(ctx); err != nil {
		return err
	}
	for _, quorum := range []string{"with", "without"} {
		if quorum == "without" {
			if err := b.lab.StopDaemon(ctx, b.lab.Hosts()[0]); err != nil {
				return err
			}
		}
		times := map[string][]time.Duration{}
		for range b.cuts {
			took, err := b.powerCut(ctx)
			if err != nil {
				return err
			}
			for name, d := range took {
				times[name] = append(times[name], d)
			}
		}
		fmt.Printf("Power cut to the first new connection, %s quorum\n", quorum)
		for _, c := range contenders {
			printPercentiles(c.name, times[c.name])
		}
	}
	return nil
}

// powerCut returns the time that each contender needs, and switches the host on again.
func (b *bench) powerCut(ctx context.Context) (map[string]time.Duration, error) {
	holder, err := b.settle(ctx, contenders...)
	if err != nil {
		return nil, err
	}
	// The backup must have received an advertisement. The random part is a multiple of both intervals.
	heard := b.keepalived[b.other(holder)].started.Add(slowestInterval * 3 / 2)
	if err := wait.Sleep(ctx, max(time.Until(heard), 0)+rand.N(slowestInterval)); err != nil {
		return nil, err
	}
	cut := time.Now()
	if err := b.lab.Unplug(ctx, holder); err != nil {
		return nil, err
	}
	prober := load.Start(ctx, cutPause/time.Duration(len(contenders)), b.routes(attemptTimeout, contenders)...)
	defer prober.Stop()
	if err := errors.Join(b.keepalived[holder].kill(), b.lab.PowerCut(ctx, holder)); err != nil {
		return nil, err
	}
	took := map[string]time.Duration{}
	for _, c := range contenders {
		err := await(ctx, "a connection to "+c.name, func(context.Context) error {
			samples := prober.Samples() // in the order of their ends
			at := slices.IndexFunc(samples, func(s load.Sample) bool { return s.Route == c.name && s.Failed == "" })
			if at < 0 {
				return errors.New("all attempts have failed")
			}
			took[c.name] = samples[at].Ended.Sub(cut)
			return nil
		})
		if err == nil {
			err = prober.Use(ctx, c.name, false)
		}
		if err != nil {
			return nil, err
		}
	}
	return took, errors.Join(b.lab.Plug(ctx, holder), b.startKeepalived(ctx, holder), b.lab.StartDaemon(ctx, holder))
}

func (b *bench) move(ctx context.Context, to lab.Host) error {
	return await(ctx, "the move", func(ctx context.Context) error { return failover.Move(ctx, b.lab, addressName, to) })
}

func (b *bench) setAvailability(ctx context.Context, h lab.Host, availability swarm.NodeAvailability) error {
	return await(ctx, "the update of "+h.Name, func(ctx context.Context) error {
		return failover.SetAvailability(ctx, b.lab, h, availability)
	})
}

// moves measures planned moves and drains. The same measurement without an event shows the noise.
func (b *bench) moves(ctx context.Context) error {
	fmt.Printf("Longest gap between new connections, with an attempt every %s\n", movePause)
	for _, event := range []struct {
		name  string
		start func(holder lab.Host) (next lab.Host, err error)
	}{
		{"no event", func(h lab.Host) (lab.Host, error) { return h, nil }},
		{"move", func(h lab.Host) (lab.Host, error) { return b.other(h), b.move(ctx, b.other(h)) }},
		{"drain", func(h lab.Host) (lab.Host, error) {
			return b.other(h), b.setAvailability(ctx, h, swarm.NodeAvailabilityDrain)
		}},
	} {
		var gaps []time.Duration
		var all []load.Sample
		for range b.cuts {
			holder, err := b.settle(ctx, shoal)
			if err != nil {
				return err
			}
			samples, err := b.duringMove(ctx, func() (lab.Host, error) { return event.start(holder) })
			if err := errors.Join(err, b.setAvailability(ctx, holder, swarm.NodeAvailabilityActive)); err != nil {
				return err
			}
			gaps, all = append(gaps, longestGap(samples)), append(all, samples...)
		}
		printPercentiles(event.name, gaps)
		fmt.Printf("  %-22s %s\n", "", failures(all, shoal))
	}
	return nil
}

// duringMove returns the connections from before start until the next holder has served the address for a while.
func (b *bench) duringMove(ctx context.Context, start func() (lab.Host, error)) ([]load.Sample, error) {
	prober := load.Start(ctx, movePause, b.routes(attemptTimeout, []contender{shoal})...)
	defer prober.Stop()
	if err := wait.Sleep(ctx, interval/2+rand.N(interval)); err != nil {
		return nil, err
	}
	next, err := start()
	if err != nil {
		return nil, err
	}
	err = await(ctx, "the takeover by "+next.Name, func(context.Context) error {
		if holder, err := failover.Holder(b.lab, shoal.addr); err != nil || holder != next {
			return errors.Join(errors.New("it is not the only holder"), err)
		}
		return failover.RouterKnows(b.lab, next, shoal.addr)
	})
	err = errors.Join(err, wait.Sleep(ctx, interval), prober.Use(ctx, shoal.name, false))
	return prober.Samples(), err
}

// longestGap returns the longest time in which no connection succeeded. The samples are in the order of their ends.
func longestGap(samples []load.Sample) (gap time.Duration) {
	if len(samples) == 0 {
		return 0
	}
	last := samples[0].Began
	for _, s := range samples {
		if s.Failed == "" {
			gap, last = max(gap, s.Ended.Sub(last)), s.Ended
		} else {
			gap = max(gap, s.Began.Sub(last))
		}
	}
	return gap
}

func failures(samples []load.Sample, c contender) string {
	failed, all := 0, 0
	for _, s := range samples {
		if s.Route == c.name {
			all++
			if s.Failed != "" {
				failed++
			}
		}
	}
	return fmt.Sprintf("%d of %d connections failed", failed, all)
}

// partitions separates each candidate in turn while it is the holder. The same candidate wins every tie, so the
// router's cache is wrong after every second partition.
func (b *bench) partitions(ctx context.Context) error {
	var times []time.Duration
	var h lab.Host
	for range b.cuts {
		h = b.other(h)
		took, err := b.partition(ctx, h)
		if err != nil {
			return err
		}
		times = append(times, took)
	}
	fmt.Println("Healed partition to one holder and a correct router cache")
	printPercentiles(shoal.name, times)
	return nil
}

func (b *bench) partition(ctx context.Context, h lab.Host) (time.Duration, error) {
	if err := b.move(ctx, h); err != nil {
		return 0, err
	}
	err := await(ctx, "the end of the move", func(ctx context.Context) error {
		return failover.Settled(ctx, h, addressName, h, 2)
	})
	if err != nil {
		return 0, err
	}
	if _, err := b.settle(ctx, shoal); err != nil { // its request creates the entry in the router's cache
		return 0, err
	}
	if err := b.lab.PartitionClientLink(ctx, h); err != nil {
		return 0, err
	}
	err = await(ctx, "a second holder", func(context.Context) error {
		return failover.RouterKnows(b.lab, b.other(h), shoal.addr)
	})
	// The pause outlasts the move, and the announcements that follow a takeover.
	if err := errors.Join(err, wait.Sleep(ctx, time.Second+rand.N(interval))); err != nil {
		return 0, err
	}
	healed := time.Now()
	if err := b.lab.HealClientLink(ctx, h); err != nil {
		return 0, err
	}
	err = await(ctx, "one holder that the router knows", func(context.Context) error {
		holder, err := failover.Holder(b.lab, shoal.addr)
		if err != nil {
			return err
		}
		return failover.RouterKnows(b.lab, holder, shoal.addr)
	})
	return time.Since(healed), err
}
