package web

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/certs/certstest"
	"shoal/test/framework/lab"
	"shoal/test/framework/load"
)

// waitTimeout limits every wait for the cluster.
const waitTimeout = 2 * time.Minute

// Service defines a service of the application. An update replaces one task at a time, and starts the new task first.
func Service(name string, replicas uint64, labels map[string]string, options ...lab.Option) swarm.ServiceSpec {
	spec := lab.Service(name, replicas)
	spec.Labels, spec.TaskTemplate.ContainerSpec.Image = labels, "shoal/webapp:latest"
	spec.UpdateConfig = &swarm.UpdateConfig{
		Parallelism: 1, Order: swarm.UpdateOrderStartFirst, Monitor: time.Millisecond,
		FailureAction: swarm.UpdateFailureActionContinue,
	}
	for _, change := range options {
		change(&spec)
	}
	return spec
}

// Deploy creates replicated services, and waits until their tasks run.
func Deploy(ctx context.Context, l *lab.Lab, specs ...swarm.ServiceSpec) error {
	for _, spec := range specs {
		if err := l.Call(ctx, http.MethodPost, "/services/create", spec, nil); err != nil {
			return fmt.Errorf("create service %s: %w", spec.Name, err)
		}
	}
	return awaitTasks(ctx, l, specs)
}

// awaitTasks waits until the services have only running tasks of their current specification.
func awaitTasks(ctx context.Context, l *lab.Lab, specs []swarm.ServiceSpec) error {
	return lab.WaitFor(ctx, waitTimeout, "the tasks", func(ctx context.Context) error {
		for _, spec := range specs {
			if _, err := lab.Running(ctx, l, spec.Name, int(*spec.Mode.Replicated.Replicas)); err != nil {
				return err
			}
			tasks, err := lab.List[swarm.Task](ctx, l, "/tasks", map[string][]string{"service": {spec.Name}})
			if err != nil {
				return err
			}
			if slices.ContainsFunc(tasks, func(t swarm.Task) bool {
				return t.Status.State == swarm.TaskStateRunning && t.Spec.ForceUpdate != spec.TaskTemplate.ForceUpdate
			}) {
				return fmt.Errorf("service %s still has an old task", spec.Name)
			}
		}
		return nil
	})
}

// Change updates a service without waiting for its tasks, and returns the new specification.
func Change(ctx context.Context, l *lab.Lab, name string, change lab.Option) (swarm.ServiceSpec, error) {
	var s swarm.Service
	// The leader also writes to the service, so the version can be out of date.
	err := lab.WaitFor(ctx, waitTimeout, "the update of "+name, func(ctx context.Context) error {
		s = swarm.Service{}
		if err := l.Call(ctx, http.MethodGet, "/services/"+name, nil, &s); err != nil {
			return err
		}
		change(&s.Spec)
		path := "/services/" + name + "/update?version=" + strconv.FormatUint(s.Version.Index, 10)
		return l.Call(ctx, http.MethodPost, path, s.Spec, nil)
	})
	return s.Spec, err
}

// Roll replaces all tasks of the services concurrently, and waits until the old tasks have exited.
func Roll(ctx context.Context, l *lab.Lab, order swarm.UpdateOrder, names ...string) error {
	var specs []swarm.ServiceSpec
	for _, name := range names {
		spec, err := Change(ctx, l, name, func(s *swarm.ServiceSpec) {
			s.TaskTemplate.ForceUpdate++
			s.UpdateConfig.Order = order
		})
		if err != nil {
			return err
		}
		specs = append(specs, spec)
	}
	return awaitTasks(ctx, l, specs)
}

// StartCA starts Pebble on the machine's address in the lab, and registers the cluster's account. The caller must
// close the CA.
func StartCA(ctx context.Context, l *lab.Lab, lifetime time.Duration) (*certstest.CA, error) {
	ca, err := certstest.Start(certstest.Config{Addr: l.Outside(), ChallengePort: 80, Lifetime: lifetime})
	if err != nil {
		return nil, err
	}
	setup := api.HTTPSetup{
		Email: new("ops@example.com"), AcceptTerms: true, Directory: &ca.Directory,
		DirectoryCA: new(string(ca.DirectoryCA)), DNSServer: new(ca.Server.String()),
	}
	if err := l.Call(ctx, http.MethodPost, "/shoal/http/settings", setup, nil); err != nil {
		return nil, errors.Join(err, ca.Close())
	}
	return ca, nil
}

// Clients returns a client for the proxy of each host.
func Clients(l *lab.Lab, roots *x509.CertPool) (clients []Client) {
	for _, h := range l.Hosts() {
		clients = append(clients, Client{Proxy: netip.AddrPortFrom(h.Address, 443), Roots: roots})
	}
	return clients
}

// AwaitCertificate waits until all proxies present the same valid certificate for a name, and returns it. It does not
// accept the certificate old, which may be nil.
func AwaitCertificate(ctx context.Context, clients []Client, name string, old *x509.Certificate) (
	leaf *x509.Certificate, err error,
) {
	err = lab.WaitFor(ctx, waitTimeout, "a certificate for "+name, func(ctx context.Context) error {
		for i, c := range clients {
			presented, err := c.Handshake(ctx, name)
			if err != nil {
				return err
			}
			if presented.Equal(old) || i > 0 && !presented.Equal(leaf) {
				return fmt.Errorf("%s presents an old certificate", c.Proxy)
			}
			leaf = presented
		}
		return nil
	})
	return leaf, err
}

// Probe waits until every route of every client works. It then sends one request every pause while event runs, and
// returns the requests.
func Probe(ctx context.Context, clients []Client, name, rpcName string, pause time.Duration, event func() error) (
	tally load.Tally, err error,
) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var routes []*load.Route
	for _, c := range clients {
		own, err := c.Routes(ctx, name, rpcName)
		if err != nil {
			return tally, err
		}
		routes = append(routes, own...)
	}
	for _, r := range routes {
		if err := lab.WaitFor(ctx, waitTimeout, r.Name, func(ctx context.Context) error {
			_, err := r.Ask(ctx)
			return err
		}); err != nil {
			return tally, err
		}
	}
	prober := load.Start(ctx, pause, routes...)
	err = event()
	over := time.Now()
	err = errors.Join(err, lab.WaitFor(ctx, waitTimeout, "the last requests", // Stop would hide a request that hangs
		func(ctx context.Context) error { return prober.WaitEnded(ctx, over) }))
	prober.Stop()
	for _, s := range prober.Samples() {
		if tally.Requests++; s.Failed != "" {
			tally.Failures = append(tally.Failures, s)
		}
	}
	return tally, err
}
