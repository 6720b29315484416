// Command underload runs a command while it sends requests to a whoami service. It prints how long the service took to
// recover, and how many requests failed before and after the recovery. It exits with the status of the command.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"shoal/overlay/netns"
	"shoal/test/framework/lab"
	"shoal/test/framework/load"
)

const usage = `usage: underload -tasks N ADDRESS... -- COMMAND [ARG]...

  ADDRESS is HOST:PORT, or PID@HOST:PORT to ask from the network of a process. The service is whole again when exactly
  N tasks answer at every address.
`

const (
	// pause is the time between two requests. They take the addresses in turn, each over a new connection.
	pause = 10 * time.Millisecond
	// timeout limits the wait until the service is whole again.
	timeout = 45 * time.Second
	// watchAfter is the time in which requests are counted after that.
	watchAfter = 1500 * time.Millisecond
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	flag.Usage = func() { fmt.Fprint(os.Stderr, usage) }
	tasks := flag.Int("tasks", 0, "")
	flag.Parse()
	addresses, command := split(flag.Args())
	if *tasks < 1 || len(addresses) == 0 || len(command) == 0 {
		flag.Usage()
		os.Exit(2)
	}
	err := run(ctx, os.Stdout, *tasks, addresses, command)
	if exit, failed := errors.AsType[*exec.ExitError](err); failed {
		os.Exit(exit.ExitCode())
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "underload:", err)
		os.Exit(1)
	}
}

// split returns the arguments before and after the first "--".
func split(args []string) (addresses, command []string) {
	for i, arg := range args {
		if arg == "--" {
			return args[:i], args[i+1:]
		}
	}
	return args, nil
}

func run(ctx context.Context, out io.Writer, tasks int, addresses, command []string) error {
	var routes []*load.Route
	for _, address := range addresses {
		routes = append(routes, &load.Route{Name: "at " + address, Ask: asker(address)})
	}
	prober := load.Start(ctx, pause, routes...)
	defer prober.Stop()

	began := time.Now()
	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, out, os.Stderr
	if err := cmd.Run(); err != nil {
		return err
	}
	if err := whole(ctx, tasks, routes); err != nil {
		return err
	}
	over := time.Now()
	select {
	case <-time.After(watchAfter):
	case <-ctx.Done():
		return ctx.Err()
	}
	until := time.Now()
	if err := prober.WaitEnded(ctx, until); err != nil {
		return err
	}
	impact := load.Measure(prober.Samples(), began, over, until)
	_, err := fmt.Fprintf(out, "%s%sexactly %d tasks respond on every path after %s\n%s\n",
		load.Details(impact.During.Failures, began), load.Details(impact.After.Failures, began),
		tasks, load.Round(over.Sub(began)), impact)
	return err
}

// asker asks an address, from the network of a process if it names one.
func asker(address string) load.Ask {
	pid, inside, found := strings.Cut(address, "@")
	if !found {
		return load.Asker(address, nil)
	}
	return load.Asker(inside, func(ctx context.Context, network, address string) (net.Conn, error) {
		return netns.Dial(ctx, "/proc/"+pid+"/ns/net", network, address)
	})
}

// whole waits until exactly that many tasks answer on every route.
func whole(ctx context.Context, tasks int, routes []*load.Route) error {
	return lab.WaitFor(ctx, timeout, fmt.Sprint(tasks, " tasks"), func(ctx context.Context) error {
		return allAnswer(ctx, tasks, routes)
	})
}

// allAnswer returns an error unless exactly that many tasks answer on every route.
func allAnswer(ctx context.Context, tasks int, routes []*load.Route) error {
	for _, route := range routes {
		seen := map[string]bool{}
		for range 3 * tasks {
			task, err := route.Ask(ctx)
			if err != nil {
				return fmt.Errorf("%s: %w", route.Name, err)
			}
			seen[task] = true
		}
		if len(seen) != tasks {
			return fmt.Errorf("%s: %d tasks respond", route.Name, len(seen))
		}
	}
	return nil
}
