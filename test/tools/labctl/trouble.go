package main

import (
	"context"
	"flag"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"shoal/test/framework/lab"
)

// hostCommand is a command on a host, and the message after its success.
type hostCommand struct {
	do   func(*lab.Lab, context.Context, lab.Host) error
	done string
}

var hostCommands = map[string]hostCommand{
	"cut":     {(*lab.Lab).PowerCut, "powered off: disconnected, with its daemon and tasks killed"},
	"stop":    {(*lab.Lab).StopDaemon, "shoald stopped; its tasks keep running"},
	"kill":    {(*lab.Lab).KillDaemon, "shoald killed; its tasks keep running"},
	"unplug":  {(*lab.Lab).Unplug, "disconnected"},
	"plug":    {(*lab.Lab).Plug, "reconnected"},
	"offline": {(*lab.Lab).Offline, "internet connection down"},
	"online":  {(*lab.Lab).Online, "internet connection up"},
	"freeze": {func(l *lab.Lab, _ context.Context, h lab.Host) error { return l.Freeze(h) },
		"processes paused"},
	"thaw": {func(l *lab.Lab, _ context.Context, h lab.Host) error { return l.Thaw(h) }, "processes resumed"},
}

func renumber(ctx context.Context, l *lab.Lab, h lab.Host, number string) error {
	n, err := strconv.Atoi(number)
	if err != nil {
		return fmt.Errorf("renumber takes a host and a number: %w", err)
	}
	address, err := l.Renumber(ctx, h, n)
	if err != nil {
		return err
	}
	return say("%s: the public address is %s", h.Name, address)
}

func shapeLink(ctx context.Context, l *lab.Lab, h lab.Host, args []string) error {
	var link lab.Link
	flags := flag.NewFlagSet("link", flag.ExitOnError)
	flags.DurationVar(&link.Delay, "delay", 0, "half of the round-trip time")
	flags.Float64Var(&link.Loss, "loss", 0, "percentage of lost packets")
	flags.IntVar(&link.Corruption, "corrupt", 0, "flipped bits per megabyte")
	flags.IntVar(&link.Rate, "rate", 0, "bandwidth in kbit/s")
	flags.IntVar(&link.Queue, "queue", 0, "kilobytes that may wait for the bandwidth (default 64)")
	if err := flags.Parse(args); err != nil {
		return err
	}
	if flags.NArg() > 0 {
		return fmt.Errorf("link: unexpected argument %q", flags.Arg(0))
	}
	if err := l.ShapeLink(ctx, h, link); err != nil {
		return err
	}
	return say("%s: the link is %+v", h.Name, link)
}

func limitCPU(l *lab.Lab, h lab.Host, number string) error {
	cores, err := strconv.ParseFloat(number, 64)
	if err != nil {
		return fmt.Errorf("cpu takes a host and a number of cores: %w", err)
	}
	if err := l.LimitCPU(h, cores); err != nil {
		return err
	}
	if cores == 0 {
		return say("%s: no CPU limit", h.Name)
	}
	return say("%s: limited to %v cores", h.Name, cores)
}

// block runs the command block or unblock.
func block(ctx context.Context, l *lab.Lab, command string, h lab.Host, peer string) error {
	other, err := l.Host(peer)
	if err != nil {
		return err
	}
	change := l.Block
	if command == "unblock" {
		change = l.Unblock
	}
	if err := change(ctx, h, other); err != nil {
		return err
	}
	return say("%s and %s: %sed", h.Name, other.Name, command)
}

// heal heals the lab and prints which daemons it started.
func heal(ctx context.Context, l *lab.Lab) error {
	away := slices.DeleteFunc(l.Hosts(), func(h lab.Host) bool { return runs(l, h) })
	if err := l.Heal(ctx); err != nil {
		return err
	}
	return say("%s", healed(slices.DeleteFunc(away, func(h lab.Host) bool { return !runs(l, h) })))
}

func runs(l *lab.Lab, h lab.Host) bool {
	_, runs := l.DaemonPid(h)
	return runs
}

// healed returns the message of heal.
func healed(started []lab.Host) string {
	if len(started) == 0 {
		return "all daemons were running, and all hosts are connected and thawed"
	}
	var names []string
	for _, h := range started {
		names = append(names, h.Name)
	}
	return fmt.Sprintf("restarted shoald on %s: all nodes are ready",
		strings.Join(names, ", "))
}

// say prints one line.
func say(format string, args ...any) error {
	_, err := fmt.Printf(format+"\n", args...)
	return err
}
