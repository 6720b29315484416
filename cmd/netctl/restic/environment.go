package restic

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"

	"github.com/google/shlex"

	"shoal/internal/input"
)

// treatment says what netctl backup schedule does with a variable. Any other value is the reason for its rejection.
type treatment string

const (
	passed    treatment = "passed" // the job receives the value
	files     treatment = "files"  // the job receives the files that the value lists
	localOnly treatment = "local"  // only restic on this computer uses it

	expires treatment = "the token would expire: use a permanent key"
	profile treatment = "the nodes cannot read your profile: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
)

// variables lists the environment variables of restic's manual (doc/075_scripting.rst in version 0.19), and
// RESTIC_FEATURES. A row with a backend applies only to that type of repository.
var variables = []struct {
	backend   string
	treatment treatment
	names     string
}{
	// The job receives the repository and its own password.
	{"", localOnly, `RESTIC_REPOSITORY RESTIC_REPOSITORY_FILE RESTIC_PASSWORD RESTIC_PASSWORD_FILE
		RESTIC_PASSWORD_COMMAND RESTIC_KEY_HINT RESTIC_CACHE_DIR RESTIC_PROGRESS_FPS TMPDIR TMP
		RESTIC_FROM_REPOSITORY RESTIC_FROM_REPOSITORY_FILE RESTIC_FROM_PASSWORD RESTIC_FROM_PASSWORD_FILE
		RESTIC_FROM_PASSWORD_COMMAND RESTIC_FROM_KEY_HINT`},
	{"", passed, `RESTIC_COMPRESSION RESTIC_PACK_SIZE RESTIC_READ_CONCURRENCY RESTIC_IGNORE_CTIME RESTIC_IGNORE_INODE
		RESTIC_FEATURES`},
	{"", files, "RESTIC_CACERT RESTIC_TLS_CLIENT_CERT"},
	{"", "the host name of each backup is the cluster's ID: unset the variable", "RESTIC_HOST"},
	{"local", passed, ""},
	{"sftp", passed, ""},
	{"rest", passed, "RESTIC_REST_USERNAME RESTIC_REST_PASSWORD"},
	{"s3", passed, `AWS_ACCESS_KEY_ID AWS_SECRET_ACCESS_KEY AWS_DEFAULT_REGION RESTIC_AWS_ASSUME_ROLE_ARN
		RESTIC_AWS_ASSUME_ROLE_SESSION_NAME RESTIC_AWS_ASSUME_ROLE_EXTERNAL_ID RESTIC_AWS_ASSUME_ROLE_POLICY
		RESTIC_AWS_ASSUME_ROLE_REGION RESTIC_AWS_ASSUME_ROLE_STS_ENDPOINT`},
	{"s3", expires, "AWS_SESSION_TOKEN"},
	{"s3", profile, "AWS_PROFILE AWS_SHARED_CREDENTIALS_FILE"},
	{"azure", passed, "AZURE_ACCOUNT_NAME AZURE_ACCOUNT_KEY AZURE_ACCOUNT_SAS AZURE_ENDPOINT_SUFFIX"},
	{"azure", "the job has no Azure CLI: set AZURE_ACCOUNT_KEY or AZURE_ACCOUNT_SAS", "AZURE_FORCE_CLI_CREDENTIAL"},
	{"b2", passed, "B2_ACCOUNT_ID B2_ACCOUNT_KEY"},
	{"gs", passed, "GOOGLE_PROJECT_ID"},
	{"gs", files, "GOOGLE_APPLICATION_CREDENTIALS"},
	{"gs", expires, "GOOGLE_ACCESS_TOKEN"},
	{"swift", passed, `OS_AUTH_URL OS_REGION_NAME OS_USERNAME OS_USER_ID OS_PASSWORD OS_TENANT_ID OS_TENANT_NAME
		OS_USER_DOMAIN_NAME OS_USER_DOMAIN_ID OS_PROJECT_NAME OS_PROJECT_DOMAIN_NAME OS_PROJECT_DOMAIN_ID OS_TRUST_ID
		OS_APPLICATION_CREDENTIAL_ID OS_APPLICATION_CREDENTIAL_NAME OS_APPLICATION_CREDENTIAL_SECRET OS_STORAGE_URL
		ST_AUTH ST_USER ST_KEY`},
	{"swift", expires, "OS_AUTH_TOKEN"},
	{"rclone", passed, "RCLONE_BWLIMIT"},
}

// repository returns the location of the repository, and its type.
func repository() (location, backend string, _ error) {
	location = os.Getenv("RESTIC_REPOSITORY")
	if file := os.Getenv("RESTIC_REPOSITORY_FILE"); file != "" {
		content, err := os.ReadFile(file)
		if err != nil {
			return "", "", fmt.Errorf("RESTIC_REPOSITORY_FILE: %w", err)
		}
		location = strings.TrimSpace(string(input.File(content)))
	}
	if dir := strings.TrimPrefix(location, "local:"); strings.HasPrefix(dir, "/") {
		return dir, "local", nil
	}
	backend, _, found := strings.Cut(location, ":")
	for _, row := range variables {
		if found && row.backend == backend && backend != "" && backend != "local" {
			return location, backend, nil
		}
	}
	return "", "", errors.New("the repository is not configured: set RESTIC_REPOSITORY to an absolute path, or to a " +
		"location that starts with sftp:, rest:, s3:, azure:, b2:, gs:, swift: or rclone: (see restic's manual)")
}

// Password returns the user's password from the same variable as restic.
func Password(ctx context.Context) (password string, _ error) {
	var content []byte
	var err error
	switch command, file := os.Getenv("RESTIC_PASSWORD_COMMAND"), os.Getenv("RESTIC_PASSWORD_FILE"); {
	case command != "":
		args, invalid := shlex.Split(command)
		if invalid != nil || len(args) == 0 {
			return "", errors.New("RESTIC_PASSWORD_COMMAND is not a command: check its quotes")
		}
		cmd := exec.CommandContext(ctx, args[0], args[1:]...)
		cmd.Stderr = os.Stderr
		content, err = cmd.Output()
	case file != "":
		content, err = os.ReadFile(file)
	default:
		password = os.Getenv("RESTIC_PASSWORD")
	}
	if err != nil {
		return "", fmt.Errorf("read restic's password: %w", err)
	}
	if password += strings.TrimSpace(string(input.File(content))); password == "" {
		return "", errors.New("the password is not configured: set RESTIC_PASSWORD_FILE, RESTIC_PASSWORD_COMMAND or " +
			"RESTIC_PASSWORD")
	}
	return password, nil
}

// addVariables adds the variables for a type of repository to the job's secrets, or rejects them.
func (j *Job) addVariables(backend string) error {
	for _, row := range variables {
		// Static keys take precedence over a profile.
		unused := row.treatment == localOnly || row.treatment == profile && os.Getenv("AWS_ACCESS_KEY_ID") != ""
		if unused || !slices.Contains([]string{"", backend}, row.backend) {
			continue
		}
		for name := range strings.FieldsSeq(row.names) {
			switch value := os.Getenv(name); {
			case value == "":
			case row.treatment == passed:
				j.setVariable(name, value)
			case row.treatment == files:
				if err := j.addFiles("/run/secrets/"+name, strings.Split(value, ",")...); err != nil {
					return fmt.Errorf("%s: %w", name, err)
				}
				j.setVariable(name, "/run/secrets/"+name)
			default:
				return fmt.Errorf("%s is not supported, because %s", name, row.treatment)
			}
		}
	}
	return nil
}

func (j *Job) setVariable(name, value string) {
	quoted := strings.ReplaceAll(value, "'", `'\''`)
	j.Secrets[variablesPath] = fmt.Appendf(j.Secrets[variablesPath], "%s='%s'\n", name, quoted)
}

// addFiles adds a secret with the contents of the files.
func (j *Job) addFiles(target string, paths ...string) error {
	var contents [][]byte
	for _, path := range paths {
		content, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		contents = append(contents, content)
	}
	j.Secrets[target] = bytes.Join(contents, []byte("\n"))
	return nil
}
