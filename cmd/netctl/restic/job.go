package restic

import (
	"context"
	_ "embed"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"golang.org/x/crypto/scrypt"

	"shoal/control/api/labels"
	"shoal/control/backup"
	"shoal/control/overview"
	"shoal/node/snapshots"
)

// DefaultImage is the official image of the newest restic that the job was tested with.
const DefaultImage = "restic/restic:0.18.1"

// variablesPath is the path of the secret that contains the job's environment variables.
const variablesPath = "/run/secrets/restic"

//go:embed job.sh
var script string

// Job contains the user's settings. Keep contains options of restic forget, and SSHKey and KnownHosts are paths.
type Job struct {
	Image, Schedule, Timeout, Keep, SSHKey, KnownHosts string

	// Secrets contains the job's secrets by their paths in the container. It is complete after Prepare.
	Secrets map[string][]byte

	// password is the user's password, which never leaves this computer. dir is the path of a local repository.
	password, dir string
}

// ReadEnvironment validates the settings and restic's environment variables. It changes nothing outside the job.
func (j *Job) ReadEnvironment(ctx context.Context) error {
	location, backend, err := repository()
	switch sftp := backend == "sftp"; {
	case err != nil:
		return err
	case sftp != (j.SSHKey != "") || sftp != (j.KnownHosts != ""):
		return errors.New("use both --ssh-key and --ssh-known-hosts for SFTP, and otherwise neither")
	case backend == "rclone" && j.Image == DefaultImage:
		return errors.New("restic's image does not contain rclone: pass an --image with rclone and its configuration")
	case backend == "local":
		j.dir = location
	}
	if j.password, err = Password(ctx); err != nil {
		return err
	}
	j.Secrets = map[string][]byte{}
	j.setVariable("RESTIC_REPOSITORY", location)
	if j.SSHKey != "" { // ssh accepts any type of key under the name id_rsa
		err = errors.Join(j.addFiles("/root/.ssh/id_rsa", j.SSHKey), j.addFiles("/root/.ssh/known_hosts", j.KnownHosts))
	}
	return errors.Join(err, j.addVariables(backend))
}

// Prepare creates the repository if necessary, and gives the job its own keys.
func (j *Job) Prepare(ctx context.Context, clusterID string) error {
	if err := create(ctx, clusterID); err != nil {
		return err
	}
	// A derived password lets a repeated command reuse its key. restic tries at most 20 keys.
	derived, err := scrypt.Key([]byte(j.password), []byte(backup.JobName+" "+clusterID), 1<<17, 8, 1, 32)
	if err != nil {
		return err
	}
	password := hex.EncodeToString(derived)
	if err := addKey(ctx, password); err != nil {
		return fmt.Errorf("add the job's key to the repository: %w", err)
	}
	j.setVariable("RESTIC_PASSWORD", password)
	j.Secrets[overview.BackupKeyPath], err = snapshots.NewOffsiteKey(j.password)
	return err
}

// addKey adds a key to the repository, unless the password already opens it.
func addKey(ctx context.Context, password string) (err error) {
	file, err := os.CreateTemp("", "shoal-backup-key")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.Remove(file.Name())) }()
	_, err = file.WriteString(password)
	if err = errors.Join(err, file.Close()); err != nil {
		return err
	}
	if probe(ctx, "cat", "config", "--no-lock", "--password-command=", "--password-file", file.Name()) == nil {
		return nil
	}
	if err := run(ctx, io.Discard, "unlock"); err != nil {
		return err
	}
	return run(ctx, io.Discard, "key", "add", "--user", backup.JobName, "--new-password-file", file.Name())
}

// Spec returns the job without its secrets.
func (j *Job) Spec() (spec swarm.ServiceSpec) {
	spec.Name, spec.Mode.GlobalJob = backup.JobName, &swarm.GlobalJob{}
	spec.Labels = map[string]string{labels.Backup: labels.On, labels.Schedule: j.Schedule, labels.JobTimeout: j.Timeout}
	spec.TaskTemplate.RestartPolicy = &swarm.RestartPolicy{
		Condition: swarm.RestartPolicyConditionOnFailure, Delay: new(10 * time.Second), MaxAttempts: new(uint64(2)),
	}
	container := &swarm.ContainerSpec{
		Image: j.Image, Command: []string{"sh", "-c", script, backup.JobName}, Args: strings.Fields(j.Keep),
		Hostname:        "{{.Node.ID}}", // restic recognizes a stale lock of its own host immediately
		Env:             []string{"TZ=UTC", "HOME=/root", "DENIED=" + denied, "FULL=" + full},
		Mounts:          []mount.Mount{{Type: mount.TypeTmpfs, Target: "/tmp"}},
		StopGracePeriod: new(time.Second),
	}
	if j.dir != "" {
		container.Mounts = append(container.Mounts, mount.Mount{Type: mount.TypeBind, Source: j.dir, Target: j.dir})
	}
	spec.TaskTemplate.ContainerSpec = container
	return spec
}
