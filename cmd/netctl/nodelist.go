package main

import (
	"fmt"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"
)

// extendNode makes "node ls" print the nodes' status messages below its table, such as ports that their firewall
// blocks. It also adds the command "node drain".
func extendNode(docker command.Cli, node *cobra.Command) {
	node.AddCommand(drainCommand(docker), rebootCommand(docker))
	ls := subcommand(node, "ls")
	ls.Long = `List nodes in the swarm.

Problems that nodes report, such as a port that a firewall blocks, are printed
to standard error below the table. --quiet and --format omit these messages.`
	ls.Example = `  # List all nodes and the problems that they report
  netctl node ls

  # List only the managers
  netctl node ls --filter role=manager`
	list := ls.RunE
	ls.RunE = func(cmd *cobra.Command, args []string) error {
		if err := list(cmd, args); err != nil || cmd.Flags().Changed("quiet") || cmd.Flags().Changed("format") {
			return err
		}
		return printMessages(cmd, docker)
	}
}

func printMessages(cmd *cobra.Command, docker command.Cli) error {
	nodes, err := docker.Client().NodeList(cmd.Context(), client.NodeListOptions{})
	if err != nil {
		return err
	}
	for _, n := range nodes.Items {
		if n.Status.Message != "" {
			fmt.Fprintf(docker.Err(), "%s: %s\n", n.Description.Hostname, n.Status.Message)
		}
	}
	return nil
}
