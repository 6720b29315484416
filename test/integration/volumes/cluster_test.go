//go:build lab

package volumes

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	dockerspec "github.com/moby/docker-image-spec/specs-go/v1"

	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
	"shoal/test/framework/need"
)

// writer appends numbers to its volume, and acknowledges each number in a journal outside the volume after it is on the
// disk. It records a start on data that lacks an acknowledged number. It writes once more while it stops.
const writer = `
n=$(tail -n1 /data/log 2>/dev/null); acked=$(tail -n1 /journal/acked 2>/dev/null)
[ "${n:=0}" -ge "${acked:-0}" ] || echo "started with $n after $acked" >>/journal/stale
write() {
	n=$((n+1))
	echo $n | dd of=/data/log oflag=append conv=notrunc,fsync 2>/dev/null && echo $n >>/journal/acked
}
trap 'sleep 0.5; write; exit 0' TERM
while :; do write; sleep 0.1; done`

// cluster has three managers, and the workers h4 and h5. Each host has its own disk of 1 GiB.
type cluster struct {
	*testing.T
	lab     *lab.Lab
	journal string
}

func newCluster(t *testing.T) *cluster {
	need.Feature(t, "ext4", lab.HaveDisk("ext4"))
	image := labtest.Busybox(t, "busybox:latest", dockerspec.DockerOCIImageConfig{})
	l := labtest.Up(t, lab.Config{
		Hosts: 5, Disk: "ext4", Dir: "/run/shoal-volumes", Prefix: "vols", Subnet: "10.97.4.0/24",
		Images: []string{image},
	})
	return &cluster{t, l, t.TempDir()}
}

func (c *cluster) in(t *testing.T) *cluster { return &cluster{t, c.lab, c.journal} }

func (c *cluster) must(errs ...error) {
	c.Helper()
	if err := errors.Join(errs...); err != nil {
		c.Fatal(err)
	}
}

func (c *cluster) host(name string) lab.Host {
	h, err := c.lab.Host(name)
	c.must(err)
	return h
}

func (c *cluster) command(host string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(c.Context(), labtest.Program(c, "netctl"), args...)
	cmd.Env = append(os.Environ(), "DOCKER_HOST=unix://"+c.host(host).Socket)
	return cmd
}

// run runs netctl on a host, and checks its exit status and that its output matches a regular expression.
func (c *cluster) run(host string, stdin io.Reader, succeeds bool, pattern string, args ...string) error {
	cmd := c.command(host, args...)
	cmd.Stdin = stdin
	out, err := cmd.CombinedOutput()
	if (err == nil) != succeeds || !regexp.MustCompile("(?m)"+pattern).Match(out) {
		return fmt.Errorf("netctl %s: %v, and the output should match %q:\n%s", strings.Join(args, " "), err,
			pattern, out)
	}
	return nil
}

func (c *cluster) ok(pattern string, args ...string) {
	c.Helper()
	c.must(c.run("h1", nil, true, pattern, args...))
}

func (c *cluster) fails(pattern string, args ...string) {
	c.Helper()
	c.must(c.run("h1", nil, false, pattern, args...))
}

func (c *cluster) eventually(pattern string, args ...string) {
	c.Helper()
	labtest.Eventually(c, time.Minute, pattern, func() error { return c.run("h1", nil, true, pattern, args...) })
}

func (c *cluster) awaitTask(service, pattern string) {
	c.Helper()
	c.eventually(pattern, "service", "ps", "--no-trunc", "--filter", "desired-state=running", "--format",
		"{{.Node}} {{.CurrentState}}: {{.Error}}", service)
}

func (c *cluster) dataOn(host, volume string) string {
	return filepath.Join(c.host(host).State, "volumes", volume, "_data")
}

// activeCopy waits until exactly one host has the volume or a part of it, and returns that host.
func (c *cluster) activeCopy(volume string) (host string) {
	c.Helper()
	labtest.Eventually(c, time.Minute, "exactly one copy", func() error {
		var found []string
		for _, h := range c.lab.Hosts() {
			partial, err := filepath.Glob(filepath.Join(h.State, "volumes", ".incoming-*"))
			if _, statErr := os.Stat(c.dataOn(h.Name, volume)); statErr == nil || len(partial) > 0 || err != nil {
				found, host = append(found, h.Name), h.Name
			}
		}
		if len(found) != 1 {
			return fmt.Errorf("the volume is on %q", found)
		}
		return nil
	})
	return host
}

// awaitWrites waits until the writer acknowledges a new number, and checks that it never started on outdated data.
func (c *cluster) awaitWrites() {
	c.Helper()
	acked := filepath.Join(c.journal, "acked")
	before, _ := os.ReadFile(acked) // the file is missing before the first write
	labtest.Eventually(c, time.Minute, "a write", func() error {
		if now, err := os.ReadFile(acked); err != nil || bytes.Equal(now, before) {
			return errors.Join(errors.New("the journal has not grown"), err)
		}
		return nil
	})
	if stale, err := os.ReadFile(filepath.Join(c.journal, "stale")); err == nil {
		c.Fatalf("a task %s", stale)
	}
}

func (c *cluster) removeOldCopies() {
	for _, h := range c.lab.Hosts() {
		old, err := filepath.Glob(filepath.Join(h.State, "volumes", "*.moved-*"))
		c.must(err)
		for _, dir := range old {
			c.must(h.Call(c.Context(), http.MethodDelete, "/volumes/"+filepath.Base(dir), nil, nil))
		}
	}
}

func other(worker string) string { return map[string]string{"h4": "h5", "h5": "h4"}[worker] }
