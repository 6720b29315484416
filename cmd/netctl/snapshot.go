package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"shoal/internal/durable"
)

// snapshotTimeout limits the transfer of the cluster's state, which may have some gigabytes.
const snapshotTimeout = 10 * time.Minute

// snapshotCommand saves the cluster's state to a file and restores it.
func snapshotCommand(docker command.Cli) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "snapshot COMMAND",
		Short: "Save the swarm's state to a file, and bring it back",
		Args:  cobra.NoArgs,
		RunE:  func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(&cobra.Command{
		Use: "save FILE", Short: "Write services, networks, nodes and keys of the running swarm to FILE",
		Args: cobra.ExactArgs(1),
		Long: "Write services, networks, nodes and keys of the running swarm to FILE, on a manager. FILE is replaced " +
			"in one step.\n" +
			"Who has it can sign certificates of the swarm: keep it as safe as a private key.",
		RunE: func(cmd *cobra.Command, args []string) error { return saveSnapshot(cmd.Context(), docker, args[0]) },
	}, restoreCommand(docker))
	return cmd
}

func restoreCommand(docker command.Cli) *cobra.Command {
	query := url.Values{}
	var advertise, listen, dataPath string
	cmd := &cobra.Command{
		Use: "restore [OPTIONS] FILE", Short: "Bring back what FILE holds", Args: cobra.ExactArgs(1),
		Long: "On a manager: bring back the services and networks of FILE as they were declared; " +
			"what is newer stays.\n" +
			"On a node outside any swarm: bring back the whole swarm, with this node as its only manager.",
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
	f.StringVar(&advertise, "advertise-addr", "",
		"address or interface at which other nodes reach this one, where the node is in no swarm")
	f.StringVar(&listen, "listen-addr", "", "address to listen at, likewise")
	f.StringVar(&dataPath, "data-path-addr", "", "address for the traffic of tasks, likewise")
	return cmd
}

// saveSnapshot replaces the file atomically, so that a failed backup never damages the previous one.
func saveSnapshot(ctx context.Context, docker command.Cli, path string) error {
	ctx, cancel := context.WithTimeout(ctx, snapshotTimeout)
	defer cancel()
	resp, err := ask(ctx, docker, http.MethodGet, "snapshot", nil, nil)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return decode(resp, nil)
	}
	content, err := io.ReadAll(resp.Body)
	if err == nil {
		err = durable.WritePlain(path, content, 0o600)
	}
	if err != nil {
		return fmt.Errorf("the state was not saved to %s: %w", path, err)
	}
	_, err = fmt.Fprintf(docker.Out(), "saved to %s, %d bytes; it holds the swarm's keys\n", path, len(content))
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
	resp, err := ask(ctx, docker, http.MethodPost, "snapshot", query, f)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	var merged struct {
		Created, Changed, Newer []string
		Same                    int
	}
	if err := decode(resp, &merged); err != nil {
		return err
	}
	for _, line := range []struct {
		what  string
		names []string
	}{{"created", merged.Created}, {"changed back", merged.Changed},
		{"newer than the backup, left as they are", merged.Newer}} {
		if len(line.names) > 0 {
			if _, err := fmt.Fprintf(docker.Out(), "%s: %s\n", line.what, strings.Join(line.names, ", ")); err != nil {
				return err
			}
		}
	}
	_, err = fmt.Fprintf(docker.Out(), "restored; %d services were as in the backup\n", merged.Same)
	return err
}
