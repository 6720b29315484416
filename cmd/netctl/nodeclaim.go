package main

import (
	"fmt"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"shoal/cmd/netctl/client"
)

func nodeClaimCommand(docker command.Cli) *cobra.Command {
	return &cobra.Command{
		Use:   "claim",
		Short: "Choose this machine when two machines have copies of one node's disk",
		Long: `Choose this machine when two machines have copies of one node's disk.

On a machine that was stopped as a copy, the node resumes with this machine's
volumes. The other machine stops its tasks and keeps its volumes. On the
running machine, the command dismisses the node's problems older-disk,
machine-displaced and outdated-manager.`,
		Example: "  netctl -H ssh://root@203.0.113.7 node claim",
		Args:    cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			_, err := client.NodeClaim.Call(cmd.Context(), untimedClient(docker), nil)
			if err == nil {
				fmt.Fprintln(docker.Out(), "This machine runs the node. Any other machine with its identity stops.")
			}
			return err
		},
	}
}
