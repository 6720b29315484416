package main

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/internal/wait"
	"shoal/test/framework/lab"
	"shoal/test/framework/load"
	"shoal/test/framework/web"
)

const (
	// probePause is the interval between two requests.
	probePause = 2 * time.Millisecond
	// updateDelay separates the tasks of an update, and the updates. Traefik polls twice in that time, so it always
	// knows some running task.
	updateDelay = 2 * time.Second
)

// reportLoss sends requests in all protocols while event runs, and prints the failures.
func reportLoss(ctx context.Context, title string, clients []web.Client, event func() error) error {
	began := time.Now()
	tally, err := web.Probe(ctx, clients, appName, rpcName, probePause, event)
	if err != nil {
		return fmt.Errorf("%s: %w", title, err)
	}
	fmt.Printf("%s: %d of %d requests lost in %.0f s\n", title, len(tally.Failures), tally.Requests,
		time.Since(began).Seconds())
	if len(tally.Failures) > 0 {
		fmt.Println(load.Details(tally.Failures, began))
	}
	return nil
}

func (b *bench) deployBehindShoal(ctx context.Context) error {
	return web.Deploy(ctx, b.lab, web.Service("app", 3, hostLabels(appName), delayed),
		web.Service("rpc", 3, hostLabels(rpcName), delayed))
}

func delayed(s *swarm.ServiceSpec) { s.UpdateConfig.Delay = updateDelay }

// compareUpdates updates the same application behind Shoal and behind Traefik at the same time.
func (b *bench) compareUpdates(ctx context.Context) error {
	attached := lab.Attached(peerNetwork)
	if err := errors.Join(b.deployBehindShoal(ctx), web.Deploy(ctx, b.lab,
		web.Service("app2", 3, traefikLabels("app2", appName, "http"), attached, delayed),
		web.Service("rpc2", 3, traefikLabels("rpc2", rpcName, "h2c"), attached, delayed))); err != nil {
		return err
	}
	traefik, err := b.start(ctx, discoveringTraefik, netip.AddrPort{})
	if err != nil {
		return err
	}
	update := func() error {
		for range b.updates {
			if err := errors.Join(web.Roll(ctx, b.lab, swarm.UpdateOrderStartFirst, "app", "rpc", "app2", "rpc2"),
				wait.Sleep(ctx, updateDelay)); err != nil {
				return err
			}
		}
		return nil
	}
	title := fmt.Sprintf("%d rolling updates behind ", b.updates)
	return reportLoss(ctx, title+"Shoal", web.Clients(b.lab, b.roots), func() error {
		return reportLoss(ctx, title+traefik.name, []web.Client{traefik.Client}, update)
	})
}

// stopDaemons kills one daemon and then all daemons for the duration of the outage, and finally upgrades all daemons.
func (b *bench) stopDaemons(ctx context.Context) error {
	kill := func(hosts ...lab.Host) func() error {
		return func() error {
			for _, h := range hosts {
				if err := b.lab.KillDaemon(ctx, h); err != nil {
					return err
				}
			}
			// The requests continue while the cluster replaces and removes tasks after the outage.
			return errors.Join(wait.Sleep(ctx, b.outage), b.lab.Heal(ctx), wait.Sleep(ctx, b.outage/6))
		}
	}
	if err := b.deployBehindShoal(ctx); err != nil {
		return err
	}
	clients, title := web.Clients(b.lab, b.roots), b.outage.String()+" without shoald on "
	return errors.Join(reportLoss(ctx, title+"all nodes", clients, kill(b.lab.Hosts()...)),
		reportLoss(ctx, title+"one node", clients, kill(b.lab.Hosts()[2])),
		reportLoss(ctx, "Upgrade of all nodes", clients, func() error {
			return errors.Join(web.Upgrade(ctx, b.lab, b.shoald, b.files), web.AwaitProxies(ctx, b.lab, 1))
		}))
}
