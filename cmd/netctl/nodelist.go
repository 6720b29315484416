package main

import (
	"fmt"

	"github.com/docker/cli/cli/command"
	"github.com/docker/docker/api/types/swarm"
	"github.com/spf13/cobra"
)

// withMessages has the command "node ls" print what the nodes report of themselves below its table, such as ports that
// their firewall closes. It also adds the command "node drain".
func withMessages(docker command.Cli, cmd *cobra.Command) *cobra.Command {
	cmd.AddCommand(drainCommand(docker))
	for _, sub := range cmd.Commands() {
		if sub.Name() != "ls" {
			continue
		}
		list := sub.RunE
		sub.RunE = func(cmd *cobra.Command, args []string) error {
			if err := list(cmd, args); err != nil || cmd.Flags().Changed("quiet") || cmd.Flags().Changed("format") {
				return err
			}
			return printMessages(cmd, docker)
		}
	}
	return cmd
}

func printMessages(cmd *cobra.Command, docker command.Cli) error {
	nodes, err := docker.Client().NodeList(cmd.Context(), swarm.NodeListOptions{})
	if err != nil {
		return err
	}
	for _, n := range nodes {
		if n.Status.Message != "" {
			fmt.Fprintf(docker.Err(), "%s: %s\n", n.Description.Hostname, n.Status.Message)
		}
	}
	return nil
}
