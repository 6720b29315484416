package soak

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"math/rand/v2"
	"os"
	"time"

	"shoal/test/framework/inbox"
	"shoal/test/framework/load"
)

// faultTimeMax is the longest time for which a fault lasts. It exceeds the time after which a node counts as down.
const faultTimeMax = 18 * time.Second

// Run deploys the workload and performs the steps. It returns the steps that it began, and stops at the first failure.
func Run(ctx context.Context, cfg Config, steps iter.Seq[Step]) (begun []Step, err error) {
	c := &cluster{Config: cfg, shared: &shared{}}
	c.notified.Inbox, err = inbox.Listen(cfg.Lab.Outside(), nil)
	if err != nil {
		return nil, err
	}
	defer c.notified.Close()
	c.floating = c.unusedAddr(1)
	defer c.partner.close()
	if err := c.startPartner(ctx); err != nil {
		return nil, fmt.Errorf("start the partner: %w", err)
	}
	if err := c.setUp(ctx); err != nil {
		return nil, fmt.Errorf("deploy the workload: %w", err)
	}
	if err := c.check(ctx, settling, &outcome{}); err != nil {
		return nil, fmt.Errorf("before the first step: %w", err)
	}
	usage := newUsageTable()
	defer usage.print(cfg.Log)
	for s := range steps {
		begun = append(begun, s)
		began := time.Now()
		fmt.Fprintf(cfg.Log, "%4d  %s  %s\n", len(begun), began.UTC().Format(time.TimeOnly), s)
		if err := c.perform(ctx, s); err != nil {
			return begun, err
		}
		if err := usage.record(ctx, c.Lab, len(begun)); err != nil {
			return begun, fmt.Errorf("measure the daemons: %w", err)
		}
	}
	return begun, usage.check()
}

// perform runs one step under load, and checks the invariants.
func (c *cluster) perform(ctx context.Context, s Step) error {
	c.random, c.avoided, c.preferred = rand.New(rand.NewPCG(s.Seed, 1)), "", ""
	if err := c.addTarget(ctx); err != nil {
		return err
	}
	o := &outcome{Step: s, began: time.Now(), logSizes: map[string]int{}}
	for _, h := range c.Lab.Hosts() {
		info, err := os.Stat(h.LogFile())
		if err != nil {
			return err
		}
		o.logSizes[h.Name] = int(info.Size())
	}
	var err error
	if o.protections, err = c.protections(ctx); err != nil {
		return err
	}
	routes := append(c.routes(), c.projectRoutes(s)...)
	prober, stopDatabase := load.Start(ctx, requestPause, routes...), c.useDatabase(ctx)
	err = c.act(ctx, s)
	if err == nil {
		err = c.check(ctx, settling, o)
	}
	if err == nil {
		err = prober.WaitEnded(ctx, time.Now()) // Stop would hide a request that hangs
	}
	prober.Stop()
	o.failures = stopDatabase()
	if violation := c.reportedViolation(); violation != nil {
		return violation
	}
	if err != nil {
		return err
	}
	for _, sample := range prober.Samples() {
		if sample.Failed != "" {
			o.failures = append(o.failures, sample)
		}
	}
	if err := c.check(ctx, settled, o); err != nil {
		return err
	}
	return c.removeOldCopies(ctx)
}

func (c *cluster) act(ctx context.Context, s Step) error {
	if s.Fault == "" {
		if err := operations[s.Operation].run(c, ctx); err != nil {
			return Violation{"operations succeed", err}
		}
		return nil
	}
	// A fault has the most consequences on the leader, and on the host of the database's only task.
	database, databaseErr := c.databaseHost(ctx)
	leader, leaderErr := c.Lab.Leader(ctx)
	if err := errors.Join(databaseErr, leaderErr); err != nil {
		return fmt.Errorf("choose a host: %w", err)
	}
	victim := pick(c.random, database, leader, c.otherHost())
	c.avoided = victim.Name
	delay := time.Duration(c.random.Int64N(int64(2 * time.Second)))
	duration := time.Duration(c.random.Int64N(int64(faultTimeMax)))
	if faults[s.Fault].brief {
		duration /= 10
	}
	finished := make(chan error, 1)
	if s.Operation == "" {
		finished <- nil
	} else {
		operator := c.fork()
		go func() { finished <- operations[s.Operation].run(operator, ctx) }()
		sleep(ctx, delay)
	}
	fmt.Fprintf(c.Log, "      %s of %s for %s\n", s.Fault, victim.Name, load.Round(duration))
	if err := faults[s.Fault].inject(c, ctx, victim); err != nil {
		return fmt.Errorf("inject the fault: %w", err)
	}
	sleep(ctx, duration)
	var err error
	if faults[s.Fault].keepsDatabase && s.Operation == "" {
		err = c.databaseIsReachable(ctx, victim)
	}
	err = errors.Join(err, c.outageIsReported(ctx), c.heal(ctx))
	if interrupted := <-finished; interrupted != nil {
		fmt.Fprintf(c.Log, "      interrupted: %.300q\n", interrupted.Error())
	}
	if err == nil {
		err = c.repair(ctx, faults[s.Fault])
	}
	if err != nil && !errors.As(err, new(Violation)) {
		return Violation{"the cluster recovers from faults", err}
	}
	return err
}
