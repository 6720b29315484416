package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/bench/stats"
	"shoal/control/api/labels"
	"shoal/internal/wait"
	"shoal/test/framework/lab"
	"shoal/test/framework/web"
)

const (
	// settleTime lets the proxy return its garbage to the kernel.
	settleTime = 5 * time.Second
	// routeChanges is the number of changes that an open WebSocket must survive.
	routeChanges = 1000
)

// trustInternalCA adds the cluster's internal CA to the roots, and returns it as PEM.
func (b *bench) trustInternalCA(ctx context.Context) ([]byte, error) {
	var root struct{ Certificate string }
	err := lab.WaitFor(ctx, waitTimeout, "the internal CA", func(ctx context.Context) error {
		return b.lab.Call(ctx, http.MethodGet, "/shoal/http/ca", nil, &root)
	})
	b.roots.AppendCertsFromPEM([]byte(root.Certificate))
	return []byte(root.Certificate), err
}

// addNames measures the proxy with many services. Each has its own name and certificate, and no task.
func (b *bench) addNames(ctx context.Context) error {
	if err := errors.Join(b.lab.Call(ctx, http.MethodPost, "/shoal/ingress/subnets?subnet=10.200.0.0/20", nil, nil),
		web.Deploy(ctx, b.lab, web.Service("app", 1, hostLabels(appName)),
			web.Service("changing", 1, hostLabels(rpcName)))); err != nil {
		return err
	}
	shoal, err := b.shoalProxy(ctx)
	if err != nil {
		return err
	}
	created := 2
	for _, names := range []int{100, 1000} {
		if err := b.createNames(ctx, created, names); err != nil {
			return err
		}
		if err := wait.Sleep(ctx, settleTime); err != nil {
			return err
		}
		u, err := shoal.usage()
		if err != nil {
			return err
		}
		times, err := b.changeRoutes(ctx, 3*b.rounds)
		if err != nil {
			return err
		}
		fmt.Printf("%d names: %.1f MiB anonymous, %.1f MiB resident; a new route works on all nodes after %s ms\n",
			names, u.anonymousMiB, u.residentMiB, stats.Summary("%.0f", "", times))
		created = names
	}
	socket, err := shoal.OpenSocket(ctx, appName)
	if err != nil {
		return err
	}
	if _, err := b.changeRoutes(ctx, routeChanges); err != nil {
		return err
	}
	if err := errors.Join(socket.Echo(ctx), socket.CloseNow()); err != nil {
		return fmt.Errorf("use a WebSocket after changes to other routes: %w", err)
	}
	fmt.Printf("A WebSocket stayed open during %d changes to other routes\n", routeChanges)
	return nil
}

// createNames creates services, and completes a handshake for each name, which makes the proxy load the key.
func (b *bench) createNames(ctx context.Context, from, to int) error {
	name := func(i int) string { return fmt.Sprintf("site%d.example.com", i) }
	for i := from; i < to; i++ {
		set := map[string]string{labels.HTTPHost: name(i), labels.HTTPTLS: labels.TLSInternal}
		spec := web.Service(fmt.Sprint("site", i), 0, set)
		if err := b.lab.Call(ctx, http.MethodPost, "/services/create", spec, nil); err != nil {
			return err
		}
	}
	_, err := b.trustInternalCA(ctx)
	for i := from; i < to && err == nil; i++ {
		_, err = web.AwaitCertificate(ctx, web.Clients(b.lab, b.roots), name(i), nil)
	}
	return err
}

// changeRoutes moves a service to new paths. It returns the milliseconds from each API request until all nodes serve
// the path.
func (b *bench) changeRoutes(ctx context.Context, changes int) (times []float64, err error) {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout+time.Duration(changes)*time.Second)
	defer cancel()
	for range changes {
		began := time.Now()
		route := fmt.Sprintf("%s/%d", rpcName, began.UnixNano())
		change := func(s *swarm.ServiceSpec) { s.Labels[labels.HTTPHost] = route }
		if _, err := web.Change(ctx, b.lab, "changing", change); err != nil {
			return nil, err
		}
		for _, client := range web.Clients(b.lab, b.roots) {
			for range (wait.Backoff{Min: time.Millisecond, Max: 5 * time.Millisecond}).Attempts(ctx) {
				if _, err := client.Get(ctx, "https://"+route); err == nil {
					break
				}
			}
		}
		times = append(times, time.Since(began).Seconds()*1000)
	}
	return times, ctx.Err()
}
