package main

import (
	"context"
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"

	"shoal/bench/harness"
	"shoal/bench/stats"
	"shoal/test/framework/lab"
	"shoal/test/framework/web"
)

// row names and formats a measured value.
type row struct{ name, format string }

// startAll starts one task of the application on a host, and the proxies on h1. Shoal is first.
func (b *bench) startAll(ctx context.Context, peers []peer, host string) ([]proxy, error) {
	app := web.Service("app", 1, hostLabels(appName), lab.On(host), lab.Attached(peerNetwork))
	if err := web.Deploy(ctx, b.lab, app); err != nil {
		return nil, err
	}
	tasks, err := lab.Running(ctx, b.lab, app.Name, 1)
	if err != nil {
		return nil, err
	}
	var upstream netip.AddrPort
	for _, attachment := range tasks[0].NetworksAttachments {
		if attachment.Network.Spec.Name == peerNetwork {
			upstream = netip.AddrPortFrom(attachment.Addresses[0].Addr(), 80)
		}
	}
	shoal, err := b.shoalProxy(ctx)
	if err != nil {
		return nil, err
	}
	proxies := []proxy{shoal}
	for _, p := range peers {
		started, err := b.start(ctx, p, upstream)
		if err != nil {
			return nil, err
		}
		proxies = append(proxies, started)
	}
	for i, p := range proxies {
		proxies[i].taskPid = lab.Pid(tasks[0])
		if err := p.await(ctx, pageURL); err != nil {
			return nil, err
		}
	}
	return proxies, nil
}

// compareSpeed measures the selected loads with the application on a host.
func (b *bench) compareSpeed(ctx context.Context, host string) error {
	proxies, err := b.startAll(ctx, b.peers, host)
	if err != nil {
		return err
	}
	var rows []row
	for _, l := range b.loads {
		rows = append(rows, l.rows...)
	}
	fmt.Printf("\nThe proxies run on h1, and the task runs on %s.\n", host)
	if b.before.Shoald == "" {
		return b.compare(ctx, proxies, rows, b.measure)
	}
	return harness.WithLab(ctx, b.before, func(l *lab.Lab) error {
		second := bench{files: filepath.Join(b.before.Dir, "files")}
		if err := second.prepare(ctx, l); err != nil {
			return err
		}
		before, err := second.startAll(ctx, nil, host)
		if err != nil {
			return err
		}
		before[0].name = "Before"
		return b.compare(ctx, slices.Insert(proxies, 1, before[0]), rows, b.measure)
	})
}

// compare measures all proxies in each round, in a rotating order. A ratio compares values of the same round.
func (b *bench) compare(ctx context.Context, proxies []proxy, rows []row,
	measure func(context.Context, proxy) ([]float64, error)) error {
	if b.realTime {
		for _, p := range proxies {
			if err := p.setRealTime(ctx); err != nil {
				return err
			}
		}
	}
	results := make([][][]float64, len(proxies)) // by proxy, round and row
	for round := range b.rounds {
		for turn := range proxies {
			i := (round + turn) % len(proxies)
			values, err := measure(ctx, proxies[i])
			if err != nil {
				return err
			}
			results[i] = append(results[i], values)
		}
	}
	var names []string
	for _, p := range proxies {
		names = append(names, p.name)
	}
	fmt.Printf("Medians of %d rounds, and Shoal's value divided by the peer's (95%% interval):\n\n| | %s |\n|%s\n",
		b.rounds, strings.Join(names, " | "), strings.Repeat("---|", len(names)+1))
	for row, format := range rows {
		fmt.Print("| ", format.name)
		for i := range proxies {
			var values, ratios []float64
			for round := range b.rounds {
				values = append(values, results[i][round][row])
				ratios = append(ratios, results[0][round][row]/results[i][round][row])
			}
			slices.Sort(values)
			fmt.Printf(" | "+format.format, stats.Quantile(values, 0.5))
			if i > 0 {
				middle, low, high := stats.Interval(ratios)
				fmt.Printf(": %.3f (%.3f–%.3f)", middle, low, high)
			}
		}
		fmt.Println(" |")
	}
	return nil
}
