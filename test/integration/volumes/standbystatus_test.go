//go:build lab

package volumes

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	dockerspec "github.com/moby/docker-image-spec/specs-go/v1"
	"golang.org/x/sys/unix"

	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
	"shoal/test/framework/need"
)

// TestStatusNamesBrokenStandbyCopies runs a service on h2, so its copies are on the manager h1.
func TestStatusNamesBrokenStandbyCopies(t *testing.T) {
	need.Feature(t, "ext4", lab.HaveDisk("ext4"))
	c := &cluster{T: t, lab: labtest.Up(t, lab.Config{
		Hosts: 2, Disk: "ext4", Dir: "/run/shoal-copystatus", Prefix: "cpst", Subnet: "10.97.187.0/24",
		Images: []string{labtest.Busybox(t, "busybox:latest", dockerspec.DockerOCIImageConfig{})},
	})}
	c.ok("", "node", "demote", "h2")
	label := func(text string) { c.ok("", "service", "update", "--detach", "--label-add", text, "db") }
	c.ok("", "node", "update", "--availability", "pause", "h1")
	c.ok("", "service", "create", "--detach", "--name", "db", "--label", "shoal.volume=stay", "--label",
		"shoal.volume.pause=1m", "--mount", "source=data,target=/data", "busybox", "/bin/busybox", "sleep", "1d")
	c.awaitStatus("notice: Volume data of db has no standby copy")
	c.fails("no standby copy", "volume", "sync", "data")
	table := filepath.Join(c.dataOn("h2", "data"), "table")
	c.must(os.WriteFile(table, []byte("row"), 0o600))
	label("shoal.volume.standby=1h")
	c.eventually("", "volume", "sync", "data")
	c.awaitStatus("notice: db could not start on h1")
	c.ok("", "node", "update", "--availability", "active", "h1")
	c.ok(`data +h1 .*standby`, "volume", "ls", "--all-nodes")

	label("shoal.volume.standby=off")
	c.awaitStatus("(?s)notice: Node h1 keeps a standby copy.*netctl volume rm --standby data")
	label("shoal.volume.standby=1h")
	c.eventually("", "volume", "sync", "data")

	filler, err := os.Create(filepath.Join(c.host("h1").State, "filler"))
	var disk unix.Statfs_t
	c.must(err, unix.Statfs(filler.Name(), &disk))
	c.must(unix.Fallocate(int(filler.Fd()), 0, 0, int64(disk.Bavail)*disk.Bsize-(60<<20)), filler.Close(),
		os.WriteFile(table, bytes.Repeat([]byte("row\n"), 8<<20), 0o600))
	c.fails("space", "volume", "sync", "data")
	c.awaitStatus("error: Node h1 lacks the disk space")

	c.must(os.Remove(filler.Name()), os.Remove(table))
	c.ok("(?s)warning: volume data was emptied.*the copy contains all writes", "volume", "sync", "data")
	c.awaitStatus("(?s)error: Data was deleted.*volume data was emptied")
	c.ok("", "volume", "rm", "--standby", "--yes", "data")
	c.eventually("", "volume", "sync", "data")
}

// awaitStatus ignores the exit status, which also depends on unrelated problems of an overloaded machine.
func (c *cluster) awaitStatus(pattern string) {
	c.Helper()
	labtest.Eventually(c, time.Minute, pattern, func() error {
		out, err := c.command("h1", "status").CombinedOutput()
		if !regexp.MustCompile(pattern).Match(out) {
			return fmt.Errorf("netctl status: %v\n%s", err, out)
		}
		c.Logf("%s", out)
		return nil
	})
}
