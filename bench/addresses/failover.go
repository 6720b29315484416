package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"time"

	"shoal/bench/stats"
	"shoal/internal/wait"
	"shoal/overlay/netns"
	"shoal/test/framework/failover"
	"shoal/test/framework/lab"
	"shoal/test/framework/load"
)

const (
	// sourcePort is the port of the server that reports the source of each connection.
	sourcePort = 7001
	// attemptPause is the time between two connection attempts. attemptTimeout limits the attempts in flight.
	attemptPause, attemptTimeout = 5 * time.Millisecond, 200 * time.Millisecond
	// advertInterval is the time between the advertisements of a floating address.
	advertInterval = 200 * time.Millisecond
)

// withSourceServer runs a server on the client behind the router while it calls use.
func withSourceServer(ctx context.Context, l *lab.Lab, use func() error) error {
	listener, err := netns.Listen(ctx, l.RoutedClient().NamespacePath(), "tcp4", fmt.Sprint("0.0.0.0:", sourcePort))
	if err != nil {
		return err
	}
	go func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			_, _ = fmt.Fprint(conn, conn.RemoteAddr().(*net.TCPAddr).IP) // the client reports a failure
			_ = conn.Close()
		}
	}()
	return errors.Join(use(), listener.Close())
}

// connectAs returns an error unless a connection from a namespace reaches that server from a source address.
func connectAs(ctx context.Context, namespace string, source netip.Addr) error {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	conn, err := netns.Dial(ctx, namespace, "tcp4", netip.AddrPortFrom(lab.ClientAddrs()[0], sourcePort).String())
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, func() { _ = conn.Close() }) // ReadAll reports the timeout
	seen, err := io.ReadAll(conn)
	if err == nil && string(seen) != source.String() {
		err = fmt.Errorf("the server sees %s instead of %s", seen, source)
	}
	return err
}

// awaitSource verifies that the namespaces send through a host, so that no comparison measures a shorter path.
func awaitSource(ctx context.Context, l *lab.Lab, via lab.Host, namespaces ...string) error {
	return withSourceServer(ctx, l, func() error {
		return await(ctx, "connections through "+via.Name, func(ctx context.Context) (err error) {
			for _, namespace := range namespaces {
				err = errors.Join(err, connectAs(ctx, namespace, lab.ClientLinkAddrs(via.Index)[0]))
			}
			return err
		})
	})
}

// powerCuts cuts the power of the floating address's holder, which is h2 or h3. The task runs on h1.
func (b *bench) powerCuts(ctx context.Context) error {
	addrs := lab.ClientLinkAddrs(210)[:1]
	if err := failover.Create(ctx, b.lab, "out", addrs, "node.hostname!=h1"); err != nil {
		return err
	}
	tasks, err := deploy(ctx, b.lab, outboundService("sender", "h1", "@out"))
	if err != nil {
		return err
	}
	connect := func(ctx context.Context) error { return connectAs(ctx, tasks[0].namespace, addrs[0]) }
	return withSourceServer(ctx, b.lab, func() error {
		var times []time.Duration
		for range b.cuts {
			var holder lab.Host
			err := await(ctx, "a holder and a backup", func(ctx context.Context) (err error) {
				if holder, err = failover.Holder(b.lab, addrs...); err != nil {
					return err
				}
				return errors.Join(failover.Settled(ctx, b.lab.Hosts()[0], "out", holder, 2), connect(ctx))
			})
			if err != nil {
				return err
			}
			took, err := b.powerCut(ctx, holder, connect)
			if err != nil {
				return err
			}
			times = append(times, took)
		}
		fmt.Println("Power cut of the floating gateway to the first new connection (target: 1,500 ms)")
		fmt.Println("  " + stats.Percentiles("%.0f", times))
		return nil
	})
}

// powerCut returns the time until connect succeeds again, and switches the host on again.
func (b *bench) powerCut(ctx context.Context, h lab.Host, connect func(context.Context) error) (time.Duration, error) {
	// The random part places the cut anywhere between two advertisements.
	if err := wait.Sleep(ctx, time.Second+rand.N(advertInterval)); err != nil {
		return 0, err
	}
	cut := time.Now()
	if err := b.lab.Unplug(ctx, h); err != nil {
		return 0, err
	}
	prober := load.Start(ctx, attemptPause,
		&load.Route{Name: "outbound", Ask: func(ctx context.Context) (string, error) { return "", connect(ctx) }})
	var took time.Duration
	err := errors.Join(b.lab.PowerCut(ctx, h), await(ctx, "an outbound connection", func(context.Context) error {
		samples := prober.Samples() // in the order of their ends
		at := slices.IndexFunc(samples, func(s load.Sample) bool { return s.Failed == "" })
		if at < 0 {
			return errors.New("all attempts have failed")
		}
		took = samples[at].Ended.Sub(cut)
		return nil
	}))
	prober.Stop()
	if err != nil {
		return 0, err
	}
	return took, b.lab.Heal(ctx)
}
