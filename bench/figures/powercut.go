package main

import (
	"context"
	"errors"
	"flag"
	"os"

	"shoal/test/framework/lab"
	"shoal/test/integration/powercut"
)

// powerCuts cuts the power of the named hosts at the same moment.
func powerCuts(ctx context.Context, l *lab.Lab, flags *flag.FlagSet, args []string) error {
	cuts := flags.Int("cuts", 20, "how often the power is cut")
	if err := flags.Parse(args); err != nil {
		return err
	}
	names := flags.Args()
	if len(names) == 0 {
		return errors.New("powercut takes the hosts to cut")
	}
	var hosts []lab.Host
	for _, name := range names {
		h, err := l.Host(name)
		if err != nil {
			return err
		}
		if h.State == h.Dir {
			return errors.New("the lab's hosts have no disks of their own: bring it up with labctl up -disk xfs")
		}
		hosts = append(hosts, h)
	}
	return powercut.Run(ctx, l, hosts, *cuts, os.Stdout)
}
