package main

import (
	"context"
	"fmt"
	"time"

	"shoal/internal/wait"
	"shoal/test/framework/lab"
	"shoal/test/framework/load"
	"shoal/test/framework/testbed"
)

const (
	stoppedReplicas = 6
	stoppedRate     = 400
	// undisturbed is the time of normal operation before the daemon ends and after it is back.
	undisturbed = 5 * time.Second
)

// stopped ends one host's daemon for a while, first with a stop and then with a kill. Meanwhile clients use the
// service from outside and from a task on every host, and look up names in these tasks. With alone, all tasks of the
// service run on that host, so the daemon must return before the managers declare the node down.
func stopped(ctx context.Context, l *lab.Lab, victim lab.Host, away time.Duration, alone bool) error {
	var options []lab.Option
	if alone {
		options = append(options, lab.On(victim.Name))
	}
	s, err := testbed.Open(ctx, l, stoppedReplicas, options...)
	if s != nil {
		defer s.Close(ctx)
	}
	if err != nil {
		return err
	}
	routes := s.Routes(", requests", load.Asker)
	for _, h := range l.Hosts() {
		for _, name := range []string{testbed.Web, "tasks." + testbed.Web} {
			routes = append(routes,
				&load.Route{Name: testbed.Inside(h.Name) + ", lookups of " + name,
					Ask: load.Lookup(name, s.Dialer(h.Name))})
		}
	}
	if err := askOnceAnswered(ctx, s, routes); err != nil {
		return err
	}
	defer s.Prober.Stop()
	for _, way := range []struct {
		name string
		end  func(context.Context, lab.Host) error
	}{{"stopped", l.StopDaemon}, {"killed", l.KillDaemon}} {
		began := time.Now()
		if err := way.end(ctx, victim); err != nil {
			return err
		}
		if err := wait.Sleep(ctx, away); err != nil {
			return err
		}
		back := time.Now()
		if err := l.Heal(ctx); err != nil {
			return err
		}
		ready := time.Now()
		if _, err := s.Running(ctx, testbed.Web, stoppedReplicas); err != nil {
			return err
		}
		if err := wait.Sleep(ctx, undisturbed); err != nil {
			return err
		}
		if err := s.Prober.WaitEnded(ctx, time.Now()); err != nil {
			return err
		}
		bill := load.Measure(s.Prober.Samples(), began, back, time.Now())
		fmt.Printf("shoald on %s %s for %s, back %s after its start: away %d of %d lost; from its start on %d of %d\n",
			victim.Name, way.name, load.Round(back.Sub(began)), load.Round(ready.Sub(back)), len(bill.During.Failures),
			bill.During.Requests, len(bill.After.Failures), bill.After.Requests)
		fmt.Print(load.Details(bill.During.Failures, began), load.Details(bill.After.Failures, back))
	}
	s.Prober.Stop()
	return testbed.Account(s.Prober)
}

// askOnceAnswered waits until every route answers, starts a load over them, and lets it run undisturbed for a while.
func askOnceAnswered(ctx context.Context, s *testbed.Testbed, routes []*load.Route) error {
	for _, r := range routes {
		if err := testbed.AwaitAnswer(ctx, r.Name, r.Ask); err != nil {
			return err
		}
	}
	s.StartLoad(ctx, stoppedRate, routes)
	return wait.Sleep(ctx, undisturbed)
}
