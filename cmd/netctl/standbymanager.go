package main

import (
	"fmt"
	"strings"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"shoal/control/api/labels"
	"shoal/internal/input"
)

func standbyManagerCommand(docker command.Cli) *cobra.Command {
	return &cobra.Command{
		Use:   "standby-manager [on|off]",
		Short: "Show or set whether the second of two managers is a standby manager",
		Long: `Show or set whether the second of two managers is a standby manager.

A standby manager stores the cluster's state and keys, but does not count toward
the quorum. The leader therefore keeps working without it. If the leader is lost,
"netctl install --recover" continues the cluster on the standby manager.

The setting applies while the cluster has exactly two managers. With "off", both
are required for a quorum.`,
		Example: `  # Protect a cluster of one manager and one worker
  netctl swarm standby-manager on
  netctl node promote server2`,
		Args: cli.RequiresMaxArgs(1), ValidArgs: []string{labels.On, labels.Off},
		RunE: func(cmd *cobra.Command, args []string) error {
			var value string
			if len(args) > 0 {
				value = strings.ToLower(input.Trim(args[0]))
				if value != labels.On && value != labels.Off {
					return fmt.Errorf("invalid value %q: use on or off", args[0])
				}
			}
			return showOrSetDefault(cmd.Context(), docker, labels.StandbyManager, value, "not set")
		},
	}
}
