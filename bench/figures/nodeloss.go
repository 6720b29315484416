package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/bench/harness"
	"shoal/internal/wait"
	"shoal/overlay/gossip"
	"shoal/test/framework/lab"
	"shoal/test/framework/load"
	"shoal/test/framework/testbed"
)

const (
	// nodeLossRate is the number of requests per second, to the published port and again to the virtual IP.
	nodeLossRate = 200
	// nodeLossTimeout lets a client retransmit its SYN once.
	nodeLossTimeout = 2 * time.Second
	// nodeLossWatch is longer than the managers need to declare a node down.
	nodeLossWatch = 6 * time.Second
)

// nodeLoss disconnects the last host while clients use the first host. Each of the two hosts runs half of the tasks.
// Before that, it counts the false failovers while the CPUs are overloaded.
func nodeLoss(ctx context.Context, l *lab.Lab, rounds int, overload time.Duration) error {
	hosts := l.Hosts()
	if len(hosts) != 3 {
		return errors.New("nodeloss requires a lab of three hosts")
	}
	entry, victim := hosts[0], hosts[2]
	s, err := testbed.Open(ctx, l, 2, lab.Global, func(s *swarm.ServiceSpec) {
		s.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{"node.hostname!=" + hosts[1].Name}}
	})
	if s != nil {
		defer s.Close(ctx)
	}
	if err != nil {
		return err
	}
	routes := s.Routes("", func(address string, dial load.Dialer) load.Ask {
		return load.AskerWithin(nodeLossTimeout, address, dial)
	})[:2] // through and from the first host
	if err := falseFailovers(ctx, s, entry, routes, overload); err != nil {
		return err
	}
	lost := map[string][]int{}
	for range rounds {
		impacts, err := loseNode(ctx, s, victim, routes)
		if err != nil {
			return err
		}
		for i, r := range routes {
			lost[r.Name] = append(lost[r.Name], len(impacts[i].During.Failures))
		}
	}
	for _, r := range routes {
		fmt.Printf("requests lost per round %s: %v\n", r.Name, slices.Sorted(slices.Values(lost[r.Name])))
	}
	return nil
}

// startSteadyLoad waits until both tasks respond on each route, and starts one prober per route.
func startSteadyLoad(ctx context.Context, s *testbed.Testbed, routes []*load.Route) (p []*load.Prober, err error) {
	if _, err := s.Running(ctx, testbed.Web, 2); err != nil {
		return nil, err
	}
	for _, r := range routes {
		err := testbed.Await(ctx, "both tasks "+r.Name, func(ctx context.Context) error {
			first, firstErr := r.Ask(ctx)
			second, secondErr := r.Ask(ctx)
			if first == second {
				return errors.Join(fmt.Errorf("only %q responds", first), firstErr)
			}
			return errors.Join(firstErr, secondErr)
		})
		if err != nil {
			return nil, err
		}
	}
	for _, r := range routes {
		p = append(p, load.Start(ctx, time.Second/nodeLossRate, r))
	}
	return p, nil
}

// stopLoad ends the probers, and returns the impact on each of an event that began at a time.
func stopLoad(ctx context.Context, probers []*load.Prober, began time.Time) (impacts []load.Impact, err error) {
	over := time.Now()
	for _, p := range probers {
		err = errors.Join(err, p.WaitEnded(ctx, over))
		p.Stop()
		impacts = append(impacts, load.Measure(p.Samples(), began, over, over))
	}
	return impacts, err
}

func loseNode(ctx context.Context, s *testbed.Testbed, victim lab.Host, routes []*load.Route) ([]load.Impact, error) {
	probers, err := startSteadyLoad(ctx, s, routes)
	if err != nil {
		return nil, err
	}
	err = wait.Sleep(ctx, 2*time.Second)
	began := time.Now()
	err = errors.Join(err, s.Lab.Unplug(ctx, victim), wait.Sleep(ctx, nodeLossWatch))
	impacts, stopErr := stopLoad(ctx, probers, began)
	return impacts, errors.Join(err, stopErr, s.Lab.Heal(ctx))
}

// falseFailovers prints how often the entry node has wrongly reported another node as silent.
func falseFailovers(ctx context.Context, s *testbed.Testbed, entry lab.Host, routes []*load.Route,
	overload time.Duration) error {
	before, err := os.ReadFile(entry.LogFile())
	if err != nil || overload == 0 {
		return err
	}
	probers, err := startSteadyLoad(ctx, s, routes)
	if err != nil {
		return err
	}
	began := time.Now()
	err = harness.BurnCPU(ctx, overload)
	impacts, stopErr := stopLoad(ctx, probers, began)
	after, readErr := os.ReadFile(entry.LogFile())
	if err := errors.Join(err, stopErr, readErr); err != nil {
		return err
	}
	message := []byte(gossip.SilentMessage)
	fmt.Printf("%d busy processes for %s: %d false failovers\n", harness.BusyProcesses, overload,
		bytes.Count(after, message)-bytes.Count(before, message))
	for i, r := range routes {
		got := impacts[i].During
		fmt.Printf("  %s: %d of %d requests lost\n", r.Name, len(got.Failures), got.Requests)
	}
	return nil
}
