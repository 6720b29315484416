package main

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"syscall"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/test/framework/lab"
	"shoal/test/framework/load"
	"shoal/test/framework/testbed"
)

const (
	chaosReplicas = 12
	chaosRate     = 500
	// watched is the time after a kill in which failed requests are attributed to it.
	watched = 1500 * time.Millisecond
	// late and lateHost are the times after the death of a task or a host from which on a failed new connection is an
	// error. By then every node must have removed the dead backends; for a host that takes until its heartbeats are
	// missed.
	late, lateHost = time.Second, 5 * time.Second
)

// chaos kills random tasks and cuts random hosts' power while clients use the service.
func chaos(ctx context.Context, l *lab.Lab, kills, cuts int, seed uint64) error {
	s, err := testbed.Open(ctx, l, chaosReplicas)
	if s != nil {
		defer s.Close(ctx)
	}
	if err != nil {
		return err
	}
	fmt.Printf("seed %d, %d requests/s through %d hosts and from a task on each\n", seed, chaosRate, len(l.Hosts()))
	s.StartLoad(ctx, chaosRate, s.Routes("", load.Asker))
	defer s.Prober.Stop()
	random := rand.New(rand.NewPCG(seed, seed))
	tasks, hosts := &deathStats{name: "task", late: late}, &deathStats{name: "host", late: lateHost}
	for i := range kills {
		if err := killTask(ctx, s, random, tasks, i+1); err != nil {
			return err
		}
	}
	for i := range cuts {
		if err := cutHost(ctx, s, random, hosts, i+1); err != nil {
			return err
		}
	}
	s.Prober.Stop()
	taken := s.Prober.Samples()
	unexplained := slices.Concat(tasks.report(taken), hosts.report(taken))
	other := outsideAll(taken, slices.Concat(tasks.deaths, hosts.deaths))
	unexplained = append(unexplained, other...)
	fmt.Printf("all: %d requests; failed at no death's time: %d; unexplained: %d\n", len(taken), len(other),
		len(unexplained))
	if len(unexplained) > 0 {
		fmt.Print(load.Details(unexplained, taken[0].Began))
		return fmt.Errorf("%d failed requests are unexplained", len(unexplained))
	}
	return nil
}

func killTask(ctx context.Context, s *testbed.Testbed, random *rand.Rand, t *deathStats, number int) error {
	list, err := s.Running(ctx, testbed.Web, chaosReplicas)
	if err != nil {
		return err
	}
	victim := list[random.IntN(len(list))]
	d := death{at: time.Now()}
	if err := syscall.Kill(lab.Pid(victim), syscall.SIGKILL); err != nil {
		return fmt.Errorf("kill task %s: %w", victim.ID, err)
	}
	if err := replaced(ctx, s, func(other swarm.Task) bool { return other.ID != victim.ID }); err != nil {
		return err
	}
	if number%10 == 0 {
		fmt.Printf("kill %3d: %s.%d is replaced after %s\n", number, testbed.Web, victim.Slot,
			load.Round(time.Since(d.at)))
	}
	time.Sleep(time.Until(d.at.Add(watched)))
	d.until = time.Now()
	t.deaths = append(t.deaths, d)
	return nil
}

// replaced waits until all tasks run and accept returns true for each.
func replaced(ctx context.Context, s *testbed.Testbed, accept func(swarm.Task) bool) error {
	return testbed.Await(ctx, "the replacement", func(ctx context.Context) error {
		list, err := s.Running(ctx, testbed.Web, chaosReplicas)
		if err != nil {
			return err
		}
		if slices.ContainsFunc(list, func(t swarm.Task) bool { return !accept(t) }) {
			return fmt.Errorf("the dead count still")
		}
		return nil
	})
}

func cutHost(ctx context.Context, s *testbed.Testbed, random *rand.Rand, t *deathStats, number int) error {
	victim := s.Lab.Hosts()[random.IntN(len(s.Lab.Hosts()))]
	names, err := lab.Hostnames(ctx, s.Lab)
	if err != nil {
		return err
	}
	list, err := s.Running(ctx, testbed.Web, chaosReplicas)
	if err != nil {
		return err
	}
	elsewhere := func(t swarm.Task) bool { return names[t.NodeID] != victim.Name }
	d := death{
		at:  time.Now(),
		off: []string{testbed.Outside(victim.Name), testbed.Inside(victim.Name)},
		all: !slices.ContainsFunc(list, elsewhere),
	}
	if err := s.Lab.PowerCut(ctx, victim); err != nil {
		return err
	}
	for _, route := range d.off {
		if err := s.Prober.Use(ctx, route, false); err != nil {
			return err
		}
	}
	if err := replaced(ctx, s, elsewhere); err != nil {
		return err
	}
	took := time.Since(d.at)
	time.Sleep(watched)
	d.until = time.Now()
	t.deaths = append(t.deaths, d)
	if err := s.Lab.Heal(ctx); err != nil {
		return err
	}
	if err := s.LearnClients(ctx, len(s.Lab.Hosts())); err != nil {
		return err
	}
	fmt.Printf("cut %2d: the tasks of %s run elsewhere after %s\n", number, victim.Name, load.Round(took))
	for _, route := range d.off {
		if err := s.Prober.Use(ctx, route, true); err != nil {
			return err
		}
	}
	time.Sleep(watched)
	return nil
}

// death is one kill of a task or a host. Its requests are those until the time until. off lists the routes that start
// at the dead host. all is set if every task of the service died.
type death struct {
	at, until time.Time
	off       []string
	all       bool
}

// deathStats collects the deaths of one kind.
type deathStats struct {
	name   string
	late   time.Duration
	deaths []death
}

// report attributes the failed requests to the deaths, prints the totals and returns the requests that it cannot
// explain.
func (t *deathStats) report(taken []load.Sample) (unexplained []load.Sample) {
	if len(t.deaths) == 0 {
		return nil
	}
	reasons := map[string]int{}
	last := map[string][]time.Duration{}
	requests, failed := 0, 0
	for _, d := range t.deaths {
		latest := map[string]time.Duration{}
		for _, s := range taken {
			if !d.covers(s) || t.another(d, s) {
				continue
			}
			requests++
			if _, seen := latest[s.Route]; !seen && !d.all && !slices.Contains(d.off, s.Route) {
				latest[s.Route] = 0
			}
			if s.Failed == "" {
				continue
			}
			failed++
			why, excused := d.explain(s, t.late)
			reasons[why+": "+s.Failed]++
			if !excused {
				unexplained = append(unexplained, s)
			}
			if began := s.Began.Sub(d.at); !d.all && !slices.Contains(d.off, s.Route) {
				latest[s.Route] = max(latest[s.Route], began)
			}
		}
		for route, at := range latest {
			last[route] = append(last[route], at)
		}
	}
	fmt.Printf("%d deaths of a %s: %d of %d requests near them failed\n", len(t.deaths), t.name, failed, requests)
	for _, why := range sortedKeys(reasons) {
		fmt.Printf("  %6d × %s\n", reasons[why], why)
	}
	fmt.Println("  death → last new connection that met the dead, per way in:")
	for _, route := range sortedKeys(last) {
		fmt.Printf("  %-24s %s\n", route, distribution(last[route]))
	}
	return unexplained
}

// another reports whether a failed request belongs to another death, because the next task may be killed while the
// request is running.
func (t *deathStats) another(d death, s load.Sample) bool {
	explains := func(d death) bool { _, excused := d.explain(s, t.late); return d.covers(s) && excused }
	return s.Failed != "" && !explains(d) && slices.ContainsFunc(t.deaths, explains)
}

// covers reports whether the request ran during the death's period.
func (d death) covers(s load.Sample) bool {
	return s.Ended.After(d.at) && s.Began.Before(d.until)
}

// explain returns the reason why a request in the death's period failed. excused is false if there is none.
func (d death) explain(s load.Sample, late time.Duration) (why string, excused bool) {
	switch began := s.Began.Sub(d.at); {
	case slices.Contains(d.off, s.Route):
		return "asked the host that is off, or from a task on it", true
	case began <= 0:
		return "in flight when it died", true
	case d.all:
		return "every task of the service was on the host that died", true
	case began <= late:
		return "begun before this node had taken the dead out", true
	default:
		return "UNEXPLAINED, begun long after", false
	}
}

// outsideAll returns the failed requests that ran in no death's period.
func outsideAll(taken []load.Sample, deaths []death) (out []load.Sample) {
	for _, s := range taken {
		if s.Failed != "" && !slices.ContainsFunc(deaths, func(d death) bool { return d.covers(s) }) {
			out = append(out, s)
		}
	}
	return out
}

func sortedKeys[K cmp.Ordered, V any](m map[K]V) []K { return slices.Sorted(maps.Keys(m)) }
