//go:build lab

package standbyfaults

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"shoal/control/api"
	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
	"shoal/test/framework/need"
)

// Each database has a service and a volume with its name. All services also mount the volume "shared", so that one
// round copies all volumes, and each fault affects all databases.
var (
	databases = []string{"mariadb", "postgres", "sqlite"}
	volumes   = append([]string{"shared"}, databases...)
)

// cluster has one manager and two workers, whose disks lose unsynced data. The workers swap roles in each failover.
type cluster struct {
	*testing.T
	lab                     *lab.Lab
	manager, source, target lab.Host
	journals                string
	limit                   time.Duration
	pauses                  *pauses
}

func newCluster(t *testing.T) *cluster {
	image := filepath.Join(labtest.Cache(t), "stacks", "bank.tar")
	_, err := os.Stat(image)
	need.Feature(t, "bank-image", err)
	disk := cmp.Or(os.Getenv("SHOAL_VOLUME_DISK"), "ext4")
	need.Feature(t, disk, lab.HaveDisk(disk))
	c := &cluster{T: t, journals: t.TempDir(), limit: labtest.Within(2 * time.Second)}
	c.lab = labtest.Up(t, lab.Config{
		Hosts: 3, Disk: disk, Dir: "/run/shoal-standby-faults", Prefix: "sbf", Subnet: "10.97.86.0/24",
		Images: []string{image},
	})
	hosts := c.lab.Hosts()
	c.manager, c.source, c.target = hosts[0], hosts[1], hosts[2]
	c.pauses = watchPauses(t, c.source, c.target)
	c.must(os.Chmod(c.journals, 0o777), c.netctl("node", "demote", c.source.Name, c.target.Name),
		c.netctl("node", "update", "--availability", "pause", c.target.Name))
	for _, db := range databases {
		c.must(c.netctl("service", "create", "--detach", "--no-resolve-image", "--name", db,
			"--constraint", "node.role==worker", "--restart-delay", "100ms", "--stop-signal", "KILL",
			"--label", "shoal.volume=stay", "--label", "shoal.volume.pause="+c.limit.String(),
			"--mount", "src="+db+",dst=/data", "--mount", "src=shared,dst=/shared",
			"--mount", "type=bind,dst=/journal,src="+c.journals, "--env", "NODE={{.Node.Hostname}}", "shoal/bank", db))
	}
	c.awaitWrites(c.source)
	c.must(c.netctl("node", "update", "--availability", "active", c.target.Name),
		c.netctl("volume", "default-standby", "1h"))
	return c
}

func (c *cluster) must(errs ...error) {
	c.Helper()
	if err := errors.Join(errs...); err != nil {
		c.Fatal(err)
	}
}

func (c *cluster) eventually(what string, check func() error) {
	c.Helper()
	labtest.Eventually(c, time.Minute, what, check)
}

func (c *cluster) netctl(args ...string) error {
	cmd := exec.CommandContext(c.Context(), labtest.Program(c, "netctl"), args...)
	cmd.Env = append(os.Environ(), "DOCKER_HOST=unix://"+c.manager.Socket)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("netctl %v: %w: %s", args, err, out)
	}
	return nil
}

func (c *cluster) call(method, path string, response any) error {
	return c.manager.Call(c.Context(), method, "/shoal/volumes/"+path, nil, response)
}

func (c *cluster) requestRound() error {
	return c.call(http.MethodPost, "standbys/sync?name=shared", nil)
}

// standby returns the only standby copy, which must be on the target.
func (c *cluster) standby() (api.StandbyStatus, error) {
	var all []api.StandbyStatus
	err := c.call(http.MethodGet, "standbys", &all)
	if err != nil || len(all) != 1 || all[0].To != c.target.Name || all[0].Stopped != "" {
		return api.StandbyStatus{}, errors.Join(err, fmt.Errorf("the standby copies are %+v", all))
	}
	return all[0], nil
}

// awaitStandby waits for a copy that is newer than a time, and for the end of all rounds.
func (c *cluster) awaitStandby(after time.Time) (s api.StandbyStatus) {
	c.Helper()
	c.eventually("a standby copy", func() (err error) {
		if s, err = c.standby(); err != nil || s.Time.After(after) && !s.Syncing && s.Error == "" {
			return err
		}
		if s.Error != "" && !s.Syncing { // a busy machine can exceed the pause limit
			err = c.requestRound()
		}
		return errors.Join(err, fmt.Errorf("the copy is %+v", s))
	})
	return s
}

func (c *cluster) signal(s syscall.Signal, hosts ...lab.Host) {
	for _, h := range hosts {
		if pid, runs := c.lab.DaemonPid(h); runs {
			c.must(syscall.Kill(pid, s))
		}
	}
}

func (c *cluster) cutPower(h lab.Host) { c.must(c.lab.PowerCut(c.Context(), h)) }

func (c *cluster) restart(h lab.Host) {
	c.must(c.lab.Plug(c.Context(), h), c.lab.StartDaemon(c.Context(), h))
}

// files returns the paths that match a pattern in a host's directory of volumes.
func files(h lab.Host, pattern string) []string {
	found, _ := filepath.Glob(filepath.Join(h.State, "volumes", pattern)) // the patterns are valid
	return found
}

func countVolumes(h lab.Host) (n int) {
	for _, name := range volumes {
		n += len(files(h, name))
	}
	return n
}
