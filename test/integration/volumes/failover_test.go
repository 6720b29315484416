//go:build lab

package volumes

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	dockerspec "github.com/moby/docker-image-spec/specs-go/v1"

	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
)

// TestFailoverAndReturn passes two volumes back and forth between a manager and a worker. Each task appends the name
// of its node to both volumes, so a copy shows every task that has started with its data.
func TestFailoverAndReturn(t *testing.T) {
	c := &cluster{T: t, lab: labtest.Up(t, lab.Config{
		Hosts: 2, Dir: "/run/shoal-failover", Prefix: "fovr", Subnet: "10.97.23.0/24", Heartbeat: time.Second,
		Images: []string{labtest.Busybox(t, "busybox:latest", dockerspec.DockerOCIImageConfig{})},
	})}
	ctx := t.Context()
	c.ok("", "node", "demote", "h2")
	c.eventually("^h2:$", "node", "ls", "--format", "{{.Hostname}}:{{.ManagerStatus}}")
	c.ok("", "volume", "create", "data")
	c.ok("is now on h2", "volume", "move", "data", "h2")
	c.ok("", "service", "create", "--detach", "--name", "db", "--label", "shoal.volume=stay", "--label",
		"shoal.volume.standby=1h", "--mount", "src=data,dst=/data", "--mount", "src=wal,dst=/wal", "--env",
		"NODE={{.Node.Hostname}}", "--stop-signal", "KILL", "busybox", "/bin/sh", "-c",
		"echo $NODE >>/data/starts; echo $NODE >>/wal/starts; sleep 3600")
	c.syncAfterStarts("h2", "h2")
	c.fails("use `netctl volume move data NODE`", "volume", "failover", "--yes", "data")

	c.must(c.lab.PowerCut(ctx, c.host("h2")))
	c.failOverTo("h1")
	c.must(c.lab.Heal(ctx))
	c.awaitStarts("h2", "data.moved-*", "h2")
	c.syncAfterStarts("h1", "h2 h1")

	c.must(os.Remove(filepath.Join(c.dataOn("h1", "wal"), "starts")))
	c.ok("(?s)warning: volume wal was emptied.*the copy contains all writes", "volume", "sync", "data")
	c.awaitStatus("(?s)error: Data was deleted.* of data, wal.*volume wal was emptied.*rm --standby.*failover data")
	c.failOverTo("h2")
	c.syncAfterStarts("h2", "h2 h1 h2")
	c.removeOldCopies()

	// The task keeps running until its node reaches the leader. The volume is renamed only after the task has stopped.
	c.must(c.lab.Unplug(ctx, c.host("h2")))
	c.failOverTo("h1")
	c.must(c.lab.Heal(ctx))
	c.awaitStarts("h2", "data.moved-*", "h2 h1 h2")
	c.syncAfterStarts("h1", "h2 h1 h2 h1")

	c.ok("is now on h2", "node", "drain", "--move-volumes", "h1")
	c.awaitStarts("h2", "data", "h2 h1 h2 h1 h2")
	c.ok("", "node", "update", "--availability", "active", "h1")
	c.syncAfterStarts("h2", "h2 h1 h2 h1 h2")

	// No task starts with an earlier state of the volumes until the operator has chosen.
	c.restoreOlderVolumes("h2")
	c.ok("the copy contains all writes", "volume", "sync", "--accept-older", "data")
	c.syncAfterStarts("h2", "h2 h1 h2 h1 h2 h2")
	c.ok(`(?s)not updated: it may have newer data`, "volume", "ls", "--all-nodes")
	c.restoreOlderVolumes("h2")
	c.failOverTo("h1")
	c.awaitStarts("h1", "data", "h2 h1 h2 h1 h2 h2 h1")
	c.awaitFile(filepath.Join(c.dataOn("h1", "data"), "later"))
}

// restoreOlderVolumes copies a new file to the standby copy, and restarts the host with its volumes from before that.
func (c *cluster) restoreOlderVolumes(host string) {
	c.Helper()
	volumes, image := filepath.Join(c.host(host).State, "volumes"), c.TempDir()
	data, wal := filepath.Join(volumes, "data"), filepath.Join(volumes, "wal")
	c.must(exec.Command("cp", "-a", data, wal, image).Run(),
		os.WriteFile(filepath.Join(c.dataOn(host, "data"), "later"), []byte("row"), 0o600))
	c.ok("", "volume", "sync", "data")
	c.must(c.lab.PowerCut(c.Context(), c.host(host)), os.RemoveAll(data), os.RemoveAll(wal),
		exec.Command("cp", "-a", image+"/data", image+"/wal", volumes).Run(), c.lab.Heal(c.Context()))
	c.awaitStatus("(?s)error: Volume data is older than its standby copy.*failover data.*--accept-older data")
}

func (c *cluster) failOverTo(host string) {
	c.Helper()
	c.eventually("data, wal on "+host, "volume", "failover", "--dry-run", "data")
	began := time.Now()
	c.ok("is now on "+host, "volume", "failover", "--yes", "data")
	c.Logf("the failover to %s took %s", host, time.Since(began))
}

func (c *cluster) syncAfterStarts(host, want string) {
	c.Helper()
	c.awaitStarts(host, "data", want)
	c.awaitStarts(host, "wal", want)
	c.eventually("data, wal on "+map[string]string{"h2": "h1", "h1": "h2"}[host], "volume", "sync", "data")
}

// awaitStarts waits until the only volume that matches a pattern lists the nodes.
func (c *cluster) awaitStarts(host, pattern, want string) {
	c.Helper()
	labtest.Eventually(c, time.Minute, want+" in "+pattern+" on "+host, func() error {
		files, err := filepath.Glob(filepath.Join(c.dataOn(host, pattern), "starts"))
		if len(files) != 1 {
			return fmt.Errorf("found %q: %v", files, err)
		}
		if got, err := os.ReadFile(files[0]); strings.Join(strings.Fields(string(got)), " ") != want {
			return fmt.Errorf("got %q: %v", got, err)
		}
		return nil
	})
}
