package main

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"shoal/test/framework/lab"
)

// hostCommand is a command on a host, and the message after its success.
type hostCommand struct {
	do   func(*lab.Lab, context.Context, lab.Host) error
	done string
}

var hostCommands = map[string]hostCommand{
	"cut":    {(*lab.Lab).PowerCut, "its power is cut: cable out, daemon and tasks killed"},
	"stop":   {(*lab.Lab).StopDaemon, "shoald is stopped, its tasks go on"},
	"kill":   {(*lab.Lab).KillDaemon, "shoald is killed, its tasks go on"},
	"unplug": {(*lab.Lab).Unplug, "its cable is out"},
	"plug":   {(*lab.Lab).Plug, "its cable is in"},
	"freeze": {func(l *lab.Lab, _ context.Context, h lab.Host) error { return l.Freeze(h) },
		"its processes stand still"},
	"thaw": {func(l *lab.Lab, _ context.Context, h lab.Host) error { return l.Thaw(h) }, "its processes go on"},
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
		return "no daemon had to be started, every cable is in, nothing is frozen"
	}
	var names []string
	for _, h := range started {
		names = append(names, h.Name)
	}
	return fmt.Sprintf("shoald is started again on %s, every cable is in, all nodes are ready",
		strings.Join(names, ", "))
}

// say prints one line.
func say(format string, args ...any) error {
	_, err := fmt.Printf(format+"\n", args...)
	return err
}
