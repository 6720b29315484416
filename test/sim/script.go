package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/test/framework/lab"
)

// counterLabel is what the steady writer counts in.
const counterLabel = "sim.counter"

// ledgerService runs nothing; the steady writer counts on it.
const ledgerService = "ledger"

// Script does to a cluster what a seed draws.
type Script struct {
	c   *Cluster
	op  *Operator
	rng *rand.Rand
	// seed and phases determine the state of rng at the start of each phase, see nextPhase.
	seed, phases uint64
	// Rest bounds how long the cluster has to come to rest after each round.
	Rest time.Duration
	// Log is told of every step.
	Log    func(format string, args ...any)
	serial int
}

// NewScript returns a script for a cluster.
func NewScript(c *Cluster, seed uint64, log func(string, ...any)) *Script {
	op := NewOperator(c, rand.New(rand.NewPCG(seed, 2)))
	s := &Script{c: c, op: op, seed: seed, Rest: time.Minute, Log: log}
	s.nextPhase()
	return s
}

// nextPhase starts a new sequence of random numbers. How many numbers a fault draws can depend on where the scheduler
// placed the tasks. With a single sequence, the same seed would then select different writes and faults afterwards.
func (s *Script) nextPhase() {
	const firstStream = 3 // the underlay and the operator use streams 1 and 2
	s.rng = rand.New(rand.NewPCG(s.seed, firstStream+s.phases))
	s.phases++
}

// spec draws a service.
func (s *Script) spec(name string, replicas uint64, options ...lab.Option) swarm.ServiceSpec {
	spec := lab.Service(name, replicas, options...)
	*spec.TaskTemplate.RestartPolicy.Delay = 100 * time.Millisecond
	spec.UpdateConfig = &swarm.UpdateConfig{
		Parallelism: uint64(1 + s.rng.IntN(3)),
		Monitor:     100 * time.Millisecond,
		Order:       swarm.UpdateOrderStopFirst,
	}
	if s.rng.IntN(2) == 0 {
		spec.UpdateConfig.Order = swarm.UpdateOrderStartFirst
	}
	return spec
}

// Prepare makes networks and the first services: one of each kind.
func (s *Script) Prepare(ctx context.Context) error {
	for _, name := range []string{"app", "back"} {
		if err := s.op.CreateNetwork(ctx, name); err != nil {
			return err
		}
	}
	for _, spec := range []swarm.ServiceSpec{
		s.spec("web", 6, lab.Attached("app"), lab.Published(8080, "tcp")),
		s.spec("rr", 4, lab.Attached("app"), lab.Attached("back"), lab.RoundRobin),
		s.spec("everywhere", 0, lab.Global, lab.Attached("back", "all")),
		s.spec(ledgerService, 0),
	} {
		if err := s.op.CreateService(ctx, spec); err != nil {
			return err
		}
	}
	return s.AtRest(ctx)
}

// AtRest waits until all checkers of a cluster at rest are content.
func (s *Script) AtRest(ctx context.Context) error {
	began := time.Now()
	ctx, cancel := context.WithTimeoutCause(ctx, s.Rest, fmt.Errorf("%s are over", s.Rest))
	defer cancel()
	err := Await(ctx, s.c.members, s.op.converged, s.op.kept, s.c.agree, s.c.tables, s.c.keys, s.c.kernels, s.op.reach,
		s.c.owned, s.op.kept)
	s.Log("at rest after %s", time.Since(began).Round(time.Millisecond))
	return err
}

// owned complains about what two objects of the leader's state claim.
func (c *Cluster) owned() (out complaints) {
	if leader := c.Leader(); leader != nil {
		return oneOwner(managerView(leader))
	}
	return out
}

// Round draws a fault, writes while it lasts, and waits for the cluster to rest.
func (s *Script) Round(ctx context.Context, f Fault) error {
	s.Log("fault: %s", f.Name)
	stop := s.count(ctx)
	s.nextPhase()
	undo, err := f.Do(ctx, s)
	s.nextPhase()
	for range 1 + s.rng.IntN(2) {
		err = errors.Join(err, s.write(ctx))
	}
	if undo != nil {
		err = errors.Join(err, undo(ctx))
	}
	if err = errors.Join(err, stop()); err != nil {
		return fmt.Errorf("%s: %w", f.Name, err)
	}
	if err := s.AtRest(ctx); err != nil {
		return fmt.Errorf("after %s: %w", f.Name, err)
	}
	return nil
}

// count writes a higher number every few milliseconds until stopped.
func (s *Script) count(ctx context.Context) (stop func() error) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	var err error
	wg.Go(func() {
		for n := 1; ctx.Err() == nil && err == nil; n++ {
			err = s.op.UpdateService(context.WithoutCancel(ctx), ledgerService, func(spec *swarm.ServiceSpec) {
				last, _ := strconv.Atoi(spec.Labels[counterLabel])
				spec.Labels = map[string]string{counterLabel: strconv.Itoa(last + 1)}
			})
			select {
			case <-ctx.Done():
			case <-time.After(20 * time.Millisecond):
			}
		}
	})
	return func() error {
		cancel()
		wg.Wait()
		return err
	}
}

// write draws one change of what should run.
func (s *Script) write(ctx context.Context) error {
	services, _, _ := s.op.desired()
	names := []string{}
	extra := 0
	for name, w := range services {
		if w.spec.Mode.Replicated != nil && name != ledgerService {
			names = append(names, name)
			extra++
		}
	}
	slices.Sort(names)
	name := names[s.rng.IntN(len(names))]
	switch draw := s.rng.IntN(10); {
	case draw < 2 && extra < 6:
		_, err := s.create(ctx)
		return err
	case draw < 4 && extra > 3 && name != "web" && name != "rr":
		s.Log("remove %s", name)
		return s.op.RemoveService(ctx, name)
	case draw < 7:
		replicas := uint64(1 + s.rng.IntN(8))
		s.Log("scale %s to %d", name, replicas)
		return s.op.UpdateService(
			ctx, name, func(spec *swarm.ServiceSpec) { spec.Mode.Replicated.Replicas = &replicas })
	default:
		image := []string{"shoal/whoami:latest", "shoal/whoami:v2"}[s.rng.IntN(2)]
		s.Log("update %s to %s", name, image)
		return s.op.UpdateService(
			ctx, name, func(spec *swarm.ServiceSpec) { spec.TaskTemplate.ContainerSpec.Image = image })
	}
}

// create draws a new service, half the time with a network of its own.
func (s *Script) create(ctx context.Context) (name string, err error) {
	s.serial++
	name = fmt.Sprintf("extra%d", s.serial)
	spec := s.spec(name, uint64(1+s.rng.IntN(4)))
	target := []string{"app", "back"}[s.rng.IntN(2)]
	if s.rng.IntN(2) == 0 {
		target = "net" + name
		s.Log("create network %s", target)
		if err := s.op.CreateNetwork(ctx, target); err != nil {
			return name, err
		}
	}
	lab.Attached(target)(&spec)
	lab.Published(0, "tcp")(&spec) // at any port
	if s.rng.IntN(2) == 0 {
		lab.RoundRobin(&spec)
	}
	s.Log("create %s on %s", name, target)
	return name, s.op.CreateService(ctx, spec)
}

// until waits for a condition that the checkers of a cluster at rest do not know.
func (s *Script) until(ctx context.Context, what string, holds func() bool) error {
	ctx, cancel := context.WithTimeoutCause(ctx, s.Rest, fmt.Errorf("%s are over", s.Rest))
	defer cancel()
	return Await(ctx, func() (out complaints) {
		if !holds() {
			out.add("%s", what)
		}
		return out
	})
}

// knownDown waits until the leader counts the hosts as down.
func (s *Script) knownDown(ctx context.Context, hosts ...*Host) error {
	return s.until(ctx, "the leader counts hosts as alive that are not", func() bool {
		l := s.c.Leader()
		return l != nil && !slices.ContainsFunc(hosts, func(h *Host) bool {
			n := managerView(l).Node(h.nodeID())
			return n == nil || n.Status.State != swarm.NodeStateDown
		})
	})
}

// led waits until some manager leads.
func (s *Script) led(ctx context.Context) error {
	_, err := s.leader(ctx)
	return err
}

// leader waits until a manager leads, and returns its host.
func (s *Script) leader(ctx context.Context) (h *Host, err error) {
	err = s.until(ctx, "no manager leads", func() bool {
		h = s.c.Leader()
		return h != nil
	})
	return h, err
}

// some draws a host.
func (s *Script) some(hosts []*Host) *Host { return hosts[s.rng.IntN(len(hosts))] }

// workers are the hosts that are no managers. There is one at least.
func (s *Script) workers() []*Host {
	return slices.DeleteFunc(s.c.Hosts(), func(h *Host) bool { return managerOf(h) != nil })
}

// wantedOn lists the tasks that a host runs for the managers.
func wantedOn(c *Cluster, h *Host) (out []*api.Task) {
	if l := c.Leader(); l != nil {
		for _, t := range managerView(l).TasksByNode(h.nodeID()) {
			if t.ShouldRun() && t.Status.State == swarm.TaskStateRunning {
				out = append(out, t)
			}
		}
	}
	return out
}
