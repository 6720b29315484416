//go:build linux

package restic

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"shoal/test/framework/need"
)

// fakeRestic puts a script with the name restic first in PATH, and returns its directory, which is also in $DIR.
func fakeRestic(t *testing.T, body string) string {
	dir := t.TempDir()
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	t.Setenv("DIR", dir)
	write(t, dir+"/restic", "#!/bin/sh\n"+body)
	return dir
}

func write(t *testing.T, name, content string) {
	err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o700), os.WriteFile(name, []byte(content), 0o700))
	if err != nil {
		t.Fatal(err)
	}
}

func TestDumpWithholdsTheEndOfAFailedArchive(t *testing.T) {
	for status, want := range map[string]int64{"0": 2048, "1": 1024} {
		fakeRestic(t, "head -c 2048 /dev/zero; exit "+status)
		var got int64
		err := Dump(t.Context(), "id", "data", func(r io.Reader) (err error) {
			got, err = io.Copy(io.Discard, r)
			return err
		})
		if got != want || (err == nil) != (status == "0") {
			t.Errorf("exit status %s: read %d bytes, want %d: %v", status, got, want, err)
		}
	}
}

func TestRepositoryBelongsToOneCluster(t *testing.T) {
	fakeRestic(t, `case $2 in
init) echo config file already exists >&2; exit 1 ;;
snapshots) echo '[{"id":"old","time":"2027-01-01T00:00:00Z","hostname":"a","tags":["cluster"]},
	{"id":"new","time":"2027-01-02T00:00:00Z","hostname":"a","tags":["cluster"]},
	{"id":"volume","time":"2027-01-03T00:00:00Z","hostname":"a","tags":["volume=cluster"]}]' ;;
dump) printf $4 ;;
esac`)
	if own, other := create(t.Context(), "a"), create(t.Context(), "b"); own != nil || other == nil {
		t.Errorf("its own cluster: %v, another cluster: %v", own, other)
	}
	r, _, err := ClusterSnapshot(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if got, err := io.ReadAll(r); err != nil || string(got) != "new" {
		t.Errorf("selected the snapshot %q: %v", got, err)
	}
}

// runScript runs the job's script with dir in place of the container's directories, and returns its exit code.
func runScript(t *testing.T, dir string, shell ...string) (int, string) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	local := strings.NewReplacer(variablesPath, dir+"/secret", "/backup", dir, "/tmp", dir, "/root", dir)
	cmd := exec.CommandContext(ctx, shell[0], append(shell[1:], "-c", local.Replace(script), "job", "--keep-last=1")...)
	cmd.Env, cmd.WaitDelay = append(os.Environ(), "DENIED="+denied, "FULL="+full), time.Second
	out, err := cmd.CombinedOutput()
	return cmd.ProcessState.ExitCode(), fmt.Sprintf("%v\n%s", err, out)
}

func TestScript(t *testing.T) {
	const (
		uploads = "unlock unlock backup backup signaled backup "
		all     = uploads + "check forget "
		locked  = "echo repository is already locked by PID 7 on %s by root; exit 1"
		partial = "echo error: lstat f: %s; echo snapshot 12ab saved; exit 3"
	)
	// The fake restic behaves differently in the call with the number at.
	cases := []struct {
		at             int
		behavior, want string
		exit           int
	}{
		{0, "exit 0", all, 0},
		{1, "exit 1", "unlock ", 20},
		{3, "exit 1", uploads, 1},
		{3, "echo Save returned error, retrying after 1s: Access Denied.; exec sleep 600", "unlock unlock backup ", 20},
		{3, "echo Save returned error, retrying after 1s: Data byte limit exceeded; exec sleep 600",
			"unlock unlock backup ", 23},
		{4, "echo Fatal: unable to save snapshot: sftp: no space left on device; exit 1",
			"unlock unlock backup backup ", 23},
		{3, "echo Save returned error, retrying after 1s: timeout", all, 0},
		{3, fmt.Sprintf(locked, "lost"), "unlock unlock backup unlock backup backup signaled backup check forget ", 0},
		{4, fmt.Sprintf(partial, "no such file or directory"),
			"unlock unlock backup backup forget signaled backup ", 1},
		{5, fmt.Sprintf(partial, "no such file or directory"), all, 0},
		{5, fmt.Sprintf(partial, "input/output error"), uploads + "forget ", 1},
		{6, "exit 1", uploads + "check ", 22},
		{6, fmt.Sprintf(locked, "node"), uploads + "check unlock check forget ", 0},
		{6, ": >$DIR/stale; " + fmt.Sprintf(locked, "lost"),
			uploads + "check unlock check forget unlock forget ", 0},
		{7, "echo db >$DIR/incomplete", all, 21},
	}
	for _, shell := range [][]string{{"dash"}, {"busybox", "sh"}} {
		_, err := exec.LookPath(shell[0])
		need.Feature(t, shell[0], err)
		for _, c := range cases {
			dir := fakeRestic(t, fmt.Sprintf(`rm $DIR/signals/copies-read && printf 'signaled ' >>$DIR/calls
				printf '%%s ' $1 >>$DIR/calls; echo >>$DIR/count
				if [ -e $DIR/stale ] && [ $1 != unlock ]; then %s; fi
				[ $(wc -l <$DIR/count) = %d ] || exit 0; %s`, fmt.Sprintf(locked, "lost"), c.at, c.behavior))
			for name := range strings.FieldsSeq(`secret cluster-id cluster signals/none volumes/z/.time volumes/z/.tags
				volumes/live-a/.time volumes/live-a/.tags`) {
				write(t, dir+"/"+name, "")
			}
			write(t, dir+"/prune", "node\n")
			exit, out := runScript(t, dir, shell...)
			if calls, err := os.ReadFile(dir + "/calls"); err != nil || string(calls) != c.want || exit != c.exit {
				t.Errorf("%s, %+v: called %q: %v, %s", shell, c, calls, err, out)
			}
		}
	}
}

func TestRevokedKeyFailsWithItsReason(t *testing.T) {
	_, err := exec.LookPath("restic")
	need.Feature(t, "restic", err)
	const reason = "The access key ID you provided does not exist in our records."
	s3 := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "<Error><Code>InvalidAccessKeyId</Code><Message>"+reason+"</Message></Error>",
			http.StatusForbidden)
	}))
	defer s3.Close()
	dir := t.TempDir()
	clearEnvironment(t, "s3:"+s3.URL+"/bucket")
	t.Setenv("AWS_ACCESS_KEY_ID", "revoked")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "secret")
	t.Setenv("RESTIC_CACHE_DIR", dir)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	_, listed := List(ctx)
	for _, err := range []error{listed, create(ctx, "cluster")} {
		if ctx.Err() != nil || !strings.Contains(fmt.Sprint(err), reason) {
			t.Errorf("got %v", err)
		}
	}
	write(t, dir+"/secret", "")
	if exit, out := runScript(t, dir, "sh"); exit != 20 || !strings.Contains(out, reason) {
		t.Errorf("the job: %s", out)
	}
}
