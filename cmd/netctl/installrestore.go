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
	"github.com/moby/moby/api/types/swarm"

	"shoal/cmd/netctl/client"
	"shoal/cmd/netctl/provision"
	"shoal/cmd/netctl/restic"
	"shoal/control/api/routes"
	"shoal/node/snapshots"
)

// fromRestic is the value of --restore that selects the off-site backup.
const fromRestic = "restic:"

func openBackup(ctx context.Context, out io.Writer, path string) (io.ReadCloser, error) {
	if !strings.HasPrefix(path, fromRestic) {
		return os.Open(path)
	}
	if path != fromRestic {
		return nil, fmt.Errorf("nothing may follow %q: set RESTIC_REPOSITORY instead", fromRestic)
	}
	content, saved, err := restic.ClusterSnapshot(ctx)
	if err == nil {
		fmt.Fprintf(out, "Using the cluster's state as of %s.\n", saved.UTC().Format(time.RFC3339))
	}
	return io.NopCloser(content), err
}

// openSnapshot decrypts a snapshot with the file of --identity, or an off-site snapshot with restic's password.
func openSnapshot(ctx context.Context, docker command.Cli, snapshot io.Reader, identity string) (io.Reader, error) {
	if identity != "" {
		return decryptSnapshot(snapshot, docker.In(), identity)
	}
	return snapshots.DecryptOffsite(snapshot, func() (string, error) { return restic.Password(ctx) })
}

// readBackup reads and validates the snapshot for netctl install --restore.
func readBackup(ctx context.Context, docker command.Cli, path string, o restoreOptions) (*provision.Backup, error) {
	f, err := openBackup(ctx, docker.Out(), path)
	if err != nil {
		return nil, fmt.Errorf("--restore: %w", err)
	}
	defer f.Close()
	source, err := openSnapshot(ctx, docker, f, o.identity)
	unlockKey := ""
	if err == nil && o.unlockKey != "" {
		unlockKey, err = readUnlockKey(docker.In(), o.unlockKey)
	}
	if err != nil {
		return nil, err
	}
	var content strings.Builder
	saved, err := snapshots.Read(io.TeeReader(source, &content), unlockKey, nil)
	if err == nil {
		_, err = io.Copy(&content, source)
	}
	if err != nil {
		return nil, fmt.Errorf("--restore %s: %w", path, err)
	}
	backup := &provision.Backup{ClusterID: saved.View().Cluster().ID}
	for _, n := range saved.View().Nodes() {
		node := swarm.Node{ID: n.ID}
		node.Description.Hostname, node.Status.Addr = n.Description.Hostname, n.Status.Addr
		node.Spec.Labels = n.Spec.Labels
		backup.Nodes = append(backup.Nodes, node)
	}
	backup.Restore = func(ctx context.Context, daemon client.Client, advertise string) error {
		request := client.NewRequest(routes.SnapshotRestore, url.Values{"advertise": {advertise}})
		request.Body, daemon.Timeout = strings.NewReader(content.String()), snapshotTimeout
		if unlockKey != "" {
			request.Header = http.Header{snapshots.UnlockKeyHeader: {unlockKey}}
		}
		var result client.RestoreResult
		if err := daemon.Call(ctx, request, &result); err != nil {
			return err
		}
		return printRestore(docker.Out(), docker.Err(), result, false)
	}
	return backup, nil
}
