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
	"cut":    {(*lab.Lab).PowerCut, "powered off: disconnected, with its daemon and tasks killed"},
	"stop":   {(*lab.Lab).StopDaemon, "shoald stopped; its tasks keep running"},
	"kill":   {(*lab.Lab).KillDaemon, "shoald killed; its tasks keep running"},
	"unplug": {(*lab.Lab).Unplug, "disconnected"},
	"plug":   {(*lab.Lab).Plug, "reconnected"},
	"freeze": {func(l *lab.Lab, _ context.Context, h lab.Host) error { return l.Freeze(h) },
		"processes paused"},
	"thaw": {func(l *lab.Lab, _ context.Context, h lab.Host) error { return l.Thaw(h) }, "processes resumed"},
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
