//go:build linux

package restic

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
)

// clearEnvironment leaves only a repository and a password.
func clearEnvironment(t *testing.T, location string) {
	for _, row := range variables {
		for name := range strings.FieldsSeq(row.names) {
			t.Setenv(name, "")
		}
	}
	t.Setenv("RESTIC_REPOSITORY", location)
	t.Setenv("RESTIC_PASSWORD", "the user's password")
}

// testdata/variables.txt contains the names from the section "Environment variables" of restic's manual.
func TestEveryDocumentedVariableIsPassedOrRejected(t *testing.T) {
	documented, err := os.ReadFile("testdata/variables.txt")
	if err != nil {
		t.Fatal(err)
	}
	var known []string
	for _, row := range variables {
		for name := range strings.FieldsSeq(row.names) {
			if known = append(known, name); row.treatment == localOnly {
				continue
			}
			clearEnvironment(t, map[bool]string{true: "/repository", false: row.backend + ":x"}[row.backend == ""])
			t.Setenv(name, "testdata/variables.txt")
			var job Job
			err := job.ReadEnvironment(t.Context())
			isPassed := strings.Contains(string(job.Secrets[variablesPath]), name+"=")
			if isPassed == strings.Contains(fmt.Sprint(err), name) {
				t.Errorf("%s: passed: %v, error: %v", name, isPassed, err)
			}
			if got := job.Secrets["/run/secrets/"+name]; row.treatment == files && !slices.Equal(got, documented) {
				t.Errorf("%s: the job receives the file %q", name, got)
			}
		}
	}
	for name := range strings.FieldsSeq(string(documented)) {
		if !slices.Contains(known, name) {
			t.Errorf("the table lacks %s", name)
		}
	}
}

func TestRepositoryTypes(t *testing.T) {
	for location, want := range map[string]string{
		"/srv/r": "<nil>", "local:/srv/r": "<nil>", "s3:x": "<nil>", "swift:x:/": "<nil>", "sftp:x:r": "--ssh-key",
		"rclone:x:r": "--image", "": "not configured", "r": "not configured", "local:r": "not configured",
		"ftp:x": "not configured",
	} {
		clearEnvironment(t, location)
		t.Setenv("B2_ACCOUNT_KEY", "unrelated")
		job := Job{Image: DefaultImage}
		if got := fmt.Sprint(job.ReadEnvironment(t.Context())); !strings.Contains(got, want) {
			t.Errorf("%q: got %s, want %s", location, got, want)
		}
		if strings.Contains(string(job.Secrets[variablesPath]), "unrelated") {
			t.Errorf("%q: the job receives the credentials of another backend", location)
		}
	}
}

func TestPasswordCommandTakesPrecedence(t *testing.T) {
	clearEnvironment(t, "/repository")
	t.Setenv("RESTIC_PASSWORD_COMMAND", `echo "two  words"`)
	if got, err := Password(t.Context()); got != "two  words" || err != nil {
		t.Errorf("got %q: %v", got, err)
	}
}
