// Command loopback measures the CPU time of a new TCP connection over loopback in the given network namespaces, such as
// /proc/PID/ns/net of a container, paired with an empty namespace. One thread is both client and server.
//
// The eBPF socket programs also run in the empty namespace. -pins measures their cost for a host process.
package main

import (
	"errors"
	"flag"
	"fmt"
	"log"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
	"golang.org/x/sys/unix"

	"shoal/bench/stats"
	"shoal/overlay/netns"
)

const rounds, connectionsPerRound = 200, 200

func main() {
	pins := flag.String("pins", "", "directory of a node's socket programs, such as /run/shoal-lab/h1/exec/bpf/1")
	flag.Parse()
	err := netns.WithTemporary(func(empty string) error {
		if err := netns.Do(empty, exec.Command("ip", "link", "set", "lo", "up").Run); err != nil {
			return fmt.Errorf("enable the loopback interface: %w", err)
		}
		if err := compare(append([]string{empty}, flag.Args()...)); err != nil || *pins == "" {
			return err
		}
		return printRunTimes(*pins)
	})
	if err != nil {
		log.Fatal(err)
	}
}

// compare prints the speed of each namespace as a ratio to the first namespace, with its 95% confidence interval.
func compare(namespaces []string) error {
	rates, ratios, err := stats.Paired(rounds, len(namespaces), func(i int) (float64, error) {
		used, err := measure(namespaces[i], connectionsPerRound)
		if err != nil {
			return 0, fmt.Errorf("connect in %s: %w", namespaces[i], err)
		}
		return connectionsPerRound / used.Seconds(), nil
	})
	if err != nil {
		return err
	}
	for i, namespace := range namespaces {
		rate, _, _ := stats.Interval(rates[i])
		speed, low, high := stats.Interval(ratios[i])
		fmt.Printf("%.2f µs per connection, speed %.3f (%.3f–%.3f): %s\n", 1e6/rate, speed, low, high, namespace)
	}
	return nil
}

// measure returns the CPU time of count connections.
func measure(namespace string, count int) (used time.Duration, err error) {
	err = netns.Do(namespace, func() error {
		listener, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM, 0)
		if err != nil {
			return err
		}
		defer unix.Close(listener)
		if err := unix.Bind(listener, &unix.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}); err != nil {
			return err
		}
		var start, end unix.Timespec
		addr, err := unix.Getsockname(listener)
		err = errors.Join(err, unix.Listen(listener, 1), unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &start))
		for i := 0; i < count && err == nil; i++ {
			err = exchange(listener, addr)
		}
		err = errors.Join(err, unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &end))
		used = time.Duration(end.Nano() - start.Nano())
		return err
	})
	return used, err
}

// exchange opens a connection, sends one byte in each direction, and closes the connection.
func exchange(listener int, addr unix.Sockaddr) error {
	client, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM, 0)
	if err != nil {
		return err
	}
	defer unix.Close(client)
	if err := unix.Connect(client, addr); err != nil {
		return err
	}
	server, _, err := unix.Accept(listener)
	if err != nil {
		return err
	}
	defer unix.Close(server)
	var data [1]byte
	for _, ends := range [][2]int{{client, server}, {server, client}} {
		if _, err := unix.Write(ends[0], data[:]); err != nil {
			return err
		}
		if _, err := unix.Read(ends[1], data[:]); err != nil {
			return err
		}
	}
	return nil
}

// printRunTimes prints the kernel's statistics for the programs that a TCP connection runs. The times are upper bounds,
// because they include reading the clock, and the sockets of other processes.
func printRunTimes(pins string) error {
	enabled, err := ebpf.EnableStats(unix.BPF_STATS_RUN_TIME)
	if err != nil {
		return fmt.Errorf("enable eBPF statistics: %w", err)
	}
	defer enabled.Close()
	const count = 10000
	for _, name := range []string{"connect4", "getpeername4", "release"} {
		pin := filepath.Join(pins, "link_"+name)
		before, beforeErr := statsOf(pin)
		_, err := measure("", count)
		after, afterErr := statsOf(pin)
		if err := errors.Join(beforeErr, err, afterErr); err != nil {
			return fmt.Errorf("measure %s: %w", pin, err)
		}
		fmt.Printf("%s: %.1f runs and %v per connection of a host process\n", name,
			float64(after.RunCount-before.RunCount)/count, (after.Runtime-before.Runtime)/count)
	}
	return nil
}

func statsOf(pin string) (*ebpf.ProgramStats, error) {
	l, err := link.LoadPinnedLink(pin, nil)
	if err != nil {
		return nil, err
	}
	defer l.Close()
	info, err := l.Info()
	if err != nil {
		return nil, err
	}
	program, err := ebpf.NewProgramFromID(info.Program)
	if err != nil {
		return nil, err
	}
	defer program.Close()
	return program.Stats()
}
