package main

import (
	"fmt"

	"github.com/docker/cli/cli/command"
	"github.com/docker/docker/api/types/swarm"
	"github.com/spf13/cobra"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/internal/input"
)

// withDefaultDriver adds the subcommand default-driver to the command network.
func withDefaultDriver(docker command.Cli, network *cobra.Command) *cobra.Command {
	network.AddCommand(&cobra.Command{
		Use:       "default-driver [bridge|overlay]",
		Short:     "Show or set the driver of Compose networks that name none",
		Example:   "netctl network default-driver bridge",
		Args:      cobra.MaximumNArgs(1),
		ValidArgs: []string{api.DriverBridge, "overlay"},
		RunE: func(cmd *cobra.Command, args []string) error {
			cluster, err := docker.Client().SwarmInspect(cmd.Context())
			if err != nil {
				return err
			}
			if len(args) == 0 {
				_, err := fmt.Fprintln(docker.Out(), api.DefaultDriver(cluster.Spec.Labels))
				return err
			}
			if cluster.Spec.Labels == nil {
				cluster.Spec.Labels = map[string]string{}
			}
			cluster.Spec.Labels[labels.DefaultDriver] = input.Trim(args[0])
			return docker.Client().SwarmUpdate(cmd.Context(), cluster.Version, cluster.Spec, swarm.UpdateFlags{})
		},
	})
	return network
}
