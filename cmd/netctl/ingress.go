package main

import (
	"fmt"
	"net/url"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"shoal/cmd/netctl/client"
)

func extendIngressCommand(docker command.Cli) *cobra.Command {
	return &cobra.Command{
		Use:   "extend-ingress [SUBNET]",
		Short: "Add a subnet to the ingress network",
		Long: `Add a subnet to the ingress network, and print that subnet.

Every task with a published port or a host name needs an address on the ingress
network. Running tasks keep their addresses and connections. Without SUBNET, the
command takes the next free subnet from the swarm's address pools. A subnet
cannot be removed again.`,
		Example: `  # Add about 250 addresses from the swarm's address pools
  netctl network extend-ingress

  # Add about 4,000 addresses
  netctl network extend-ingress 10.200.0.0/20`,
		Args: cli.RequiresMaxArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			added, err := client.IngressExtend.Call(cmd.Context(), daemonClient(docker), url.Values{"subnet": args})
			if err != nil {
				return err
			}
			_, err = fmt.Fprintln(docker.Out(), added.Subnet)
			return err
		},
	}
}
