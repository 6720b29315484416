package main

import (
	"context"
	"errors"
	"time"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"
	"github.com/spf13/cobra"

	"shoal/cmd/netctl/provision"
	"shoal/control/store"
)

const sshUsage = "How to reach a node, as NODE=[USER@]HOST[:PORT] (repeatable)"

// reachNodes completes the options of a command that connects to the nodes of the current cluster.
func reachNodes(docker command.Cli, o *provision.UpgradeOptions) error {
	if o.Timeout < 10*time.Second {
		return errors.New("--timeout must be at least 10s")
	}
	o.Cluster = provision.Daemon{Docker: docker.Client(), Shoal: daemonClient(docker)}
	o.Endpoint = selectedHost(docker)
	o.Saved = func(id string) (map[string]string, error) {
		saved, err := findCluster(docker, id)
		return saved.Servers, err
	}
	return nil
}

func rebootCommand(docker command.Cli) *cobra.Command {
	var o provision.UpgradeOptions
	var force bool
	cmd := &cobra.Command{
		Use:   "reboot [OPTIONS] [NODE...]",
		Short: "Reboot nodes over SSH, one at a time",
		Long: `Reboot the nodes over SSH, one at a time. The default is all nodes.

The command reboots the workers, the managers, and then the leader. It continues
only when the node is healthy and the services have their tasks again, and it
unlocks locked managers. It does not drain the nodes.

After a failure or an interruption, run the same command again. It skips the
nodes that it has rebooted in the last 24 hours.`,
		Example: `  netctl node reboot
  netctl node reboot node2 node3`,
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := reachNodes(docker, &o); err != nil {
				return err
			}
			return provision.Reboot(cmd.Context(), provisionConfig(docker, ""), o, args, force)
		},
	}
	f := cmd.Flags()
	f.BoolVarP(&force, "force", "f", false, "Reboot a manager even if the cluster loses its quorum meanwhile")
	f.StringArrayVar(&o.Destinations, "ssh", nil, sshUsage)
	f.DurationVar(&o.Timeout, "timeout", 10*time.Minute, "How long to wait for each node to become healthy")
	return cmd
}

func uninstallCommand(docker command.Cli) *cobra.Command {
	var o provision.UninstallOptions
	cmd := &cobra.Command{
		Use:   "uninstall [OPTIONS] [USER@]HOST[:PORT]",
		Short: "Remove a server from the cluster, and uninstall Shoal over SSH",
		Long: `Remove a server from the current cluster, and uninstall Shoal over SSH.

The command drains and demotes the node, removes it from the cluster, and removes
the package, which stops all containers on the server. It changes nothing if the
node has the only copy of a volume, or the last standby copy of a lost volume.
It never deletes a volume. If the context connects to the server, the command
points it at another manager.`,
		Example: `  netctl node drain --move-volumes node3
  netctl uninstall root@192.0.2.3`,
		Args: cli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := reachNodes(docker, &o.UpgradeOptions); err != nil {
				return err
			}
			o.Host, o.Drain = args[0], func(ctx context.Context, manager provision.Daemon, n swarm.Node) error {
				if err := drain(ctx, manager.Docker, n, false); err != nil {
					return err
				}
				return followDrain(ctx, manager.Docker, docker.Out(), n.ID)
			}
			o.State = func(ctx context.Context) (*store.View, error) { return clusterState(ctx, docker) }
			o.Contexts = func(ctx context.Context, clusterID, nodeID string) ([]string, error) {
				return contextsOn(ctx, docker, clusterID, nodeID)
			}
			o.MoveContext = func(ctx context.Context, name string, to provision.Installed, addr string) error {
				return moveContext(ctx, docker, name, to, addr)
			}
			return provision.Uninstall(cmd.Context(), provisionConfig(docker, ""), o)
		},
	}
	f := cmd.Flags()
	f.BoolVarP(&o.Force, "force", "f", false, "Remove the node even if it has the only copy of a volume")
	f.StringArrayVar(&o.Destinations, "ssh", nil, sshUsage)
	f.DurationVar(&o.Timeout, "timeout", 2*time.Minute, "How long to wait for each change of the cluster")
	return cmd
}
