package main

import (
	"context"
	"fmt"
	"io"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"shoal/cmd/netctl/client"
	"shoal/control/api/routes"
	"shoal/internal/durable"
)

// snapshotTimeout limits the transfer of the cluster's state, which may have some gigabytes.
const snapshotTimeout = 10 * time.Minute

// snapshotCommand saves the cluster's state to a file and restores it.
func snapshotCommand(docker command.Cli) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "snapshot COMMAND",
		Short: "Back up and restore the cluster state",
		Long: `Back up and restore the cluster state.

A snapshot contains the services, networks, secrets, configs, nodes and keys of
the cluster. It does not contain the data in volumes.`,
		Example: `  netctl snapshot save /var/backups/swarm.gz
  netctl snapshot restore /var/backups/swarm.gz`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(&cobra.Command{
		Use:   "save FILE",
		Short: "Save the cluster state to a file",
		Long: `Save the cluster state to a file. Run this command on a manager.

The cluster keeps running, and FILE is replaced atomically. The file contains
the key of the cluster's certificate authority: protect it like a private key.`,
		Example: `  netctl snapshot save /var/backups/swarm.gz`,
		Args:    cobra.ExactArgs(1),
		RunE:    func(cmd *cobra.Command, args []string) error { return saveSnapshot(cmd.Context(), docker, args[0]) },
	}, restoreCommand(docker))
	return cmd
}

func restoreCommand(docker command.Cli) *cobra.Command {
	query := url.Values{}
	var advertise, listen, dataPath string
	cmd := &cobra.Command{
		Use:   "restore [OPTIONS] FILE",
		Short: "Restore the cluster state from a file",
		Long: `Restore the cluster state from a file.

On a manager of a running cluster, the command restores the services, networks,
secrets and configs in FILE. Objects that were created after the snapshot are
kept.

On a node that is not part of a cluster, the command restores the whole cluster,
with this node as its only manager. The options --advertise-addr,
--data-path-addr and --listen-addr apply only in this case.`,
		Example: `  # Restore removed or changed services in a running cluster
  netctl snapshot restore /var/backups/swarm.gz

  # Recover a lost cluster on a new machine
  netctl snapshot restore --advertise-addr 192.0.2.1 swarm.gz`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			for name, value := range map[string]string{
				"advertise": advertise, "listen": listen, "data-path": dataPath} {
				if value != "" {
					query.Set(name, value)
				}
			}
			return restoreSnapshot(cmd.Context(), docker, args[0], query)
		},
	}
	f := cmd.Flags()
	f.StringVar(&advertise, "advertise-addr", "", "Address or interface that other nodes use to reach this node")
	f.StringVar(&listen, "listen-addr", "", "Address to listen on for cluster management traffic")
	f.StringVar(&dataPath, "data-path-addr", "", "Address to use for overlay network traffic")
	return cmd
}

// saveSnapshot replaces the file atomically, so that a failed backup never damages the previous one.
func saveSnapshot(ctx context.Context, docker command.Cli, path string) error {
	ctx, cancel := context.WithTimeout(ctx, snapshotTimeout)
	defer cancel()
	resp, err := untimedClient(docker).Open(ctx, client.NewRequest(routes.SnapshotSave, nil))
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	content, err := io.ReadAll(resp.Body)
	if err == nil {
		err = durable.WritePlain(path, content, 0o600)
	}
	if err != nil {
		return fmt.Errorf("save the snapshot to %s: %w", path, err)
	}
	_, err = fmt.Fprintf(docker.Out(), "saved %s (%d bytes); keep it private: it contains the cluster's keys\n",
		path, len(content))
	return err
}

func restoreSnapshot(ctx context.Context, docker command.Cli, path string, query url.Values) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	ctx, cancel := context.WithTimeout(ctx, snapshotTimeout)
	defer cancel()
	merged, err := client.SnapshotRestore.Send(ctx, untimedClient(docker), query, f)
	if err != nil {
		return err
	}
	for _, line := range []struct {
		what  string
		names []string
	}{{"created", merged.Created}, {"reverted", merged.Changed},
		{"kept (newer than the snapshot)", merged.Newer}} {
		if len(line.names) > 0 {
			if _, err := fmt.Fprintf(docker.Out(), "%s: %s\n", line.what, strings.Join(line.names, ", ")); err != nil {
				return err
			}
		}
	}
	_, err = fmt.Fprintf(docker.Out(), "snapshot restored; unchanged services: %d\n", merged.Same)
	return err
}
