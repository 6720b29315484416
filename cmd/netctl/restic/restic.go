// Package restic defines the job that uploads off-site backups, and reads these backups with the user's restic. The
// repository and its credentials come from restic's environment variables, and never appear in a command line.
package restic

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"time"

	"shoal/control/backup"
)

// denied matches restic's message about a request that no retry can fix. restic retries it for up to 15 minutes. The
// job passes the expression to grep -Ei.
const denied = `retrying after.*(access denied|access key|signature|forbidden|unauthorized|bucket does not exist)`

// full matches restic's message about a repository without space, which it may also retry.
const full = `(save|upload).*(no space left|quota|limit exceeded|cap exceeded|insufficient storage|storage.*full|` +
	`minimum free (disk|drive))`

var deniedPattern = regexp.MustCompile("(?i)" + denied)

// probeTimeout limits a command that transfers almost nothing.
const probeTimeout = 2 * time.Minute

// maxMessages is the number of bytes at the end of restic's messages that an error quotes.
const maxMessages = 2048

// messages keeps the end of restic's standard error, and calls stop when a request was denied.
type messages struct {
	text []byte
	stop context.CancelCauseFunc
}

// Write implements io.Writer.
func (m *messages) Write(p []byte) (int, error) {
	m.text = append(m.text, p...)
	if deniedPattern.Match(m.text) {
		m.stop(errors.New("the repository has rejected the request, so check its location and credentials"))
	}
	m.text = m.text[max(len(m.text)-maxMessages, 0):]
	return len(p), nil
}

func run(ctx context.Context, stdout io.Writer, args ...string) error {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	stderr := &messages{stop: stop}
	cmd := exec.CommandContext(ctx, "restic", append([]string{"--quiet"}, args...)...)
	cmd.Env = append(os.Environ(), "RESTIC_HOST=") // it would hide the cluster's backups
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = stdout, stderr, time.Minute
	switch err := cmd.Run(); {
	case errors.Is(err, exec.ErrNotFound):
		return errors.New("restic is not installed on this computer: install version 0.14 or later")
	case err != nil:
		return fmt.Errorf("restic %s: %w: %s", args[0], cmp.Or(context.Cause(ctx), err), bytes.TrimSpace(stderr.text))
	}
	return nil
}

func probe(ctx context.Context, args ...string) error {
	ctx, cancel := context.WithTimeoutCause(ctx, probeTimeout, errors.New("the repository does not respond"))
	defer cancel()
	return run(ctx, io.Discard, args...)
}

// List returns the repository's snapshots, newest first. It ignores locks, which a lost server may have left.
func List(ctx context.Context) (uploads []backup.Upload, _ error) {
	if err := probe(ctx, "cat", "config", "--no-lock"); err != nil {
		return nil, err
	}
	var out bytes.Buffer
	if err := run(ctx, &out, "snapshots", "--no-lock", "--json"); err != nil {
		return nil, err
	}
	if err := json.Unmarshal(out.Bytes(), &uploads); err != nil {
		return nil, fmt.Errorf("parse the output of restic snapshots: %w", err)
	}
	slices.SortStableFunc(uploads, func(a, b backup.Upload) int { return b.Time.Compare(a.Time) })
	return uploads, nil
}

// create creates the repository if necessary. The job never does, because concurrent attempts damage a repository.
func create(ctx context.Context, clusterID string) error {
	// restic init refuses an existing repository. Listing a missing bucket first would be retried for many minutes.
	if err := probe(ctx, "init"); err == nil || !strings.Contains(err.Error(), "already") {
		return err
	}
	uploads, err := List(ctx)
	if slices.ContainsFunc(uploads, func(u backup.Upload) bool { return u.IsCluster() && u.Hostname != clusterID }) {
		return errors.New("the repository contains the backups of another cluster: restore that cluster with " +
			"`netctl install --restore restic:`, or use another repository")
	}
	return err
}

// ClusterSnapshot returns the newest snapshot of the cluster's state, and its time.
func ClusterSnapshot(ctx context.Context) (io.Reader, time.Time, error) {
	uploads, err := List(ctx)
	if err != nil {
		return nil, time.Time{}, err
	}
	i := slices.IndexFunc(uploads, backup.Upload.IsCluster)
	if i < 0 {
		return nil, time.Time{}, errors.New("the repository contains no snapshot of a cluster: check RESTIC_REPOSITORY")
	}
	var content bytes.Buffer
	return &content, uploads[i].Time, run(ctx, &content, "dump", "--no-lock", uploads[i].ID, "/cluster")
}

// Dump passes a volume to read as a tar archive whose paths begin with NAME/_data. A failing restic still ends its
// archive properly, so Dump withholds that end until restic has succeeded.
func Dump(ctx context.Context, uploadID, volume string, read func(io.Reader) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	r, w := io.Pipe()
	defer r.Close()
	failed := make(chan error, 1)
	go func() {
		delayed := &delayedWriter{to: w}
		err := run(ctx, delayed, "dump", "--no-lock", uploadID, "/"+volume)
		if err == nil {
			_, err = delayed.tail.WriteTo(w)
		} else {
			failed <- err
		}
		w.CloseWithError(err)
	}()
	err := read(io.NopCloser(r)) // closing the pipe would replace the reader's error with an error of restic
	select {
	case err = <-failed:
	default:
	}
	return err
}

// tarEndSize is the size of the marker that ends a tar archive.
const tarEndSize = 1024

// delayedWriter withholds the last tarEndSize bytes.
type delayedWriter struct {
	to   io.Writer
	tail bytes.Buffer
}

// Write implements io.Writer.
func (d *delayedWriter) Write(p []byte) (_ int, err error) {
	d.tail.Write(p)
	if ready := d.tail.Len() - tarEndSize; ready > 0 {
		_, err = d.to.Write(d.tail.Next(ready))
	}
	return len(p), err
}
