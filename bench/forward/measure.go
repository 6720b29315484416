package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"text/tabwriter"
	"time"

	"shoal/bench/stats"
)

// A client sends one byte for each step, which the task answers.
const (
	// upload is followed by a block, and has no reply.
	upload = 'u'
	// download requests a block.
	download = 'd'
	// ping requests one byte.
	ping = 'p'

	blockSize = 256 << 10
	// pipeline is the number of blocks that a client requests in advance.
	pipeline = 32
)

// serve is the task.
func serve() error {
	l, err := net.Listen("tcp", fmt.Sprint(":", taskPort))
	for err == nil {
		var conn net.Conn
		if conn, err = l.Accept(); err == nil {
			go answer(conn)
		}
	}
	return err
}

func answer(conn net.Conn) {
	defer conn.Close()
	for block := make([]byte, blockSize); ; {
		_, err := io.ReadFull(conn, block[:1])
		switch {
		case err != nil:
		case block[0] == upload:
			_, err = io.ReadFull(conn, block[1:])
		case block[0] == download:
			_, err = conn.Write(block)
		default:
			_, err = conn.Write(block[:1])
		}
		if err != nil {
			return
		}
	}
}

func roundTrip(conn net.Conn) error {
	if _, err := conn.Write([]byte{ping}); err != nil {
		return err
	}
	_, err := io.ReadFull(conn, make([]byte, 1))
	return err
}

func gigabits(blocks int, start time.Time) float64 {
	return float64(blocks) * blockSize * 8 / 1e9 / time.Since(start).Seconds()
}

// measureUpload includes the time until the task has read the last block.
func measureUpload(conn net.Conn, d time.Duration) (float64, error) {
	block, start, blocks := make([]byte, blockSize), time.Now(), 0
	block[0] = upload
	for ; time.Since(start) < d; blocks++ {
		if _, err := conn.Write(block); err != nil {
			return 0, err
		}
	}
	err := roundTrip(conn)
	return gigabits(blocks, start), err
}

func measureDownload(conn net.Conn, d time.Duration) (float64, error) {
	block, start, received := make([]byte, blockSize), time.Now(), 0
	for requested := 0; requested == 0 || received < requested; received++ {
		if missing := received + pipeline - requested; missing >= pipeline/2 && time.Since(start) < d {
			if _, err := conn.Write(slices.Repeat([]byte{download}, missing)); err != nil {
				return 0, err
			}
			requested += missing
		}
		if _, err := io.ReadFull(conn, block); err != nil {
			return 0, err
		}
	}
	return gigabits(received, start), nil
}

// measureLatency returns the median time of sequential requests, in microseconds.
func measureLatency(conn net.Conn, d time.Duration) (float64, error) {
	var times []float64
	for start := time.Now(); time.Since(start) < d; {
		sent := time.Now()
		if err := roundTrip(conn); err != nil {
			return 0, err
		}
		times = append(times, time.Since(sent).Seconds()*1e6)
	}
	slices.Sort(times)
	return stats.Quantile(times, 0.5), nil
}

type measurement func(conn net.Conn, d time.Duration) (float64, error)

// on measures a new connection after its first request.
func (m measurement) on(ctx context.Context, t tunnel, d time.Duration) (float64, error) {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", t.address)
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	if err := errors.Join(conn.SetDeadline(time.Now().Add(d+30*time.Second)), roundTrip(conn)); err != nil {
		return 0, err
	}
	return m(conn, d)
}

// compare prints the medians of each tunnel, and the ratio of the first tunnel to the others within the same rounds.
func (b *bench) compare(ctx context.Context, tunnels []tunnel) error {
	table := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "MEASUREMENT\tTUNNEL\tMEDIAN\tNETCTL / SSH")
	for _, m := range []struct {
		name, unit string
		measure    measurement
	}{
		{"upload", "%.2f Gbit/s", measureUpload}, {"download", "%.2f Gbit/s", measureDownload},
		{"latency", "%.0f µs", measureLatency},
	} {
		values := make([][]float64, len(tunnels))
		for round := range b.rounds {
			for turn := range tunnels {
				i := (round + turn) % len(tunnels)
				value, err := m.measure.on(ctx, tunnels[i], b.slice)
				if err != nil {
					return fmt.Errorf("%s through %s: %w", m.name, tunnels[i].name, err)
				}
				values[i] = append(values[i], value)
			}
		}
		for i, t := range tunnels {
			fmt.Fprintf(table, "%s\t%s\t"+m.unit+"\t", m.name, t.name,
				stats.Quantile(slices.Sorted(slices.Values(values[i])), 0.5))
			if i > 0 {
				ratios := make([]float64, b.rounds)
				for round := range ratios {
					ratios[round] = values[0][round] / values[i][round]
				}
				middle, low, high := stats.Interval(ratios)
				fmt.Fprintf(table, "%.2f (%.2f–%.2f)", middle, low, high)
			}
			fmt.Fprintln(table)
		}
	}
	return table.Flush()
}
