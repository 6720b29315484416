//go:build lab

package edits

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
	"shoal/test/framework/need"
	"shoal/test/soak"
)

var (
	seed      = flag.Uint64("edits.seed", 0, "seed of the sequences (default: SHOAL_SOAK_SEED, or a random seed)")
	duration  = flag.Duration("edits.time", 2*time.Minute, "time after which no further batch of sequences begins")
	release   = flag.Int("edits.release", 0, "number of the release whose disks to test (default: the current build)")
	labNumber = flag.Int("edits.lab", 0, "number that selects the lab's directory and subnet, for concurrent runs")
)

func TestMain(m *testing.M) {
	ServeSSH()
	m.Run()
}

// TestLabEditsLoseNoData runs the sequences with real daemons and netctl. Every second batch changes nodes.
func TestLabEditsLoseNoData(t *testing.T) {
	const lastWithoutProjects, batchSize = 5, 12
	netctl, oldNetctl := labtest.Program(t, "netctl"), labtest.Releases[lastWithoutProjects-1].Program(t, "netctl")
	ReplaceSSH(t)
	search := labSearch(t, lab.Config{}, netctl, oldNetctl)
	random, end, changeNodes := seededRandom(t), time.Now().Add(*duration), true
	search.Run(t, func() (batch [][]soak.Step) {
		changeNodes = !changeNodes
		for time.Now().Before(end) && (len(batch) == 0 || !changeNodes && len(batch) < batchSize) {
			batch = append(batch, Generate(random.Uint64(), changeNodes))
		}
		return batch
	})
}

// TestLabDisksKeepTheNewestData runs the sequences with old, cloned and full disks on real daemons.
func TestLabDisksKeepTheNewestData(t *testing.T) {
	need.Feature(t, "ext4", lab.HaveDisk("ext4"))
	config, netctl := lab.Config{Disk: "ext4", DiskSize: DiskSize}, labtest.Program(t, "netctl")
	if *release > 0 {
		old := labtest.Releases[*release-1]
		config.Shoald, netctl = old.Daemon(t), old.Program(t, "netctl")
	}
	search := labSearch(t, config, netctl, "")
	random, end := seededRandom(t), time.Now().Add(*duration)
	search.Run(t, func() [][]soak.Step {
		if time.Now().After(end) {
			return nil
		}
		return [][]soak.Step{GenerateDisks(random.Uint64())}
	})
}

func seededRandom(t *testing.T) *rand.Rand {
	inherited, _ := strconv.ParseUint(os.Getenv("SHOAL_SOAK_SEED"), 10, 64) // 0 if it is not set
	*seed = cmp.Or(*seed, inherited, 1+rand.Uint64N(1_000_000))
	t.Log("seed", *seed)
	return rand.New(rand.NewPCG(*seed, 0))
}

// labSearch returns a search that re-creates a lab for each cluster.
func labSearch(t *testing.T, config lab.Config, netctl, oldNetctl string) *Search {
	program, err := os.ReadFile(labtest.Program(t, "soakapp"))
	if err != nil {
		t.Fatal(err)
	}
	config.Hosts, config.Prefix = 3, fmt.Sprint("edits", *labNumber)
	config.Dir, config.Subnet = "/run/shoal-"+config.Prefix, fmt.Sprintf("10.96.%d.0/24", 254-*labNumber)
	l := labtest.Up(t, config)
	hosts, used := l.Hosts(), false
	return &Search{Clusters: 1, Stacks: 3, WithCluster: func(use func(*Cluster) error) error {
		if used {
			labtest.Reset(t, l)
		}
		used = true
		client := laptop{t.TempDir(), hosts[0].Socket, netctl, oldNetctl}
		c := &Cluster{
			Hosts: hosts, Dir: client.dir, Program: program, Deploy: client.deploy,
			Compose: func(ctx context.Context, checkout string, args []string) (string, error) {
				return client.run(ctx, checkout, append([]string{netctl, "compose"}, args...)...)
			},
			Uninstall: func(ctx context.Context, destination string) (string, error) {
				return client.run(ctx, "", netctl, "uninstall", destination)
			},
			PowerCut: func(ctx context.Context, host int) error { return l.PowerCut(ctx, hosts[host]) },
			Start: func(ctx context.Context, host int) error {
				return errors.Join(l.Plug(ctx, hosts[host]), l.StartDaemon(ctx, hosts[host]))
			},
		}
		if config.Disk != "" {
			c.Machines = labMachines{l}
		}
		if err := c.Prepare(t.Context()); err != nil {
			return err
		}
		return use(c)
	}}
}

// labMachines implements Machines.
type labMachines struct{ lab *lab.Lab }

func (m labMachines) SaveDisk(ctx context.Context, host int, image string) error {
	return m.lab.SaveDisk(ctx, m.lab.Hosts()[host], image)
}

func (m labMachines) RestoreDisk(ctx context.Context, host int, image string) error {
	l, h := m.lab, m.lab.Hosts()[host]
	if err := l.PowerCut(ctx, h); err != nil {
		return err
	}
	return errors.Join(l.ClearKernel(ctx, h), l.ReplaceDisk(ctx, h, image), l.Plug(ctx, h), l.StartDaemon(ctx, h))
}

func (m labMachines) WithClone(ctx context.Context, host int, image string, use func(lab.Host) error) error {
	return m.lab.WithOldClone(ctx, m.lab.Hosts()[host], image, use)
}

func (m labMachines) SetDelay(ctx context.Context, host int, delay time.Duration) error {
	return m.lab.ShapeLink(ctx, m.lab.Hosts()[host], lab.Link{Delay: delay})
}

func (m labMachines) StopDaemon(ctx context.Context, host int) error {
	return m.lab.StopDaemon(ctx, m.lab.Hosts()[host])
}

// laptop runs netctl in a mount namespace, so that the daemons cannot see the checkouts.
type laptop struct{ dir, socket, netctl, oldNetctl string }

func (l laptop) run(ctx context.Context, checkout string, command ...string) (string, error) {
	const script = `mkdir -p "$1" "$2" && mount --bind "$1" "$2" && cd "$2$3" && shift 3 && exec "$@"`
	cmd := exec.CommandContext(ctx, "unshare",
		append([]string{"--mount", "sh", "-c", script, "sh", l.dir + ClientDir, l.dir + ServerDir, checkout},
			command...)...)
	cmd.Env = append(os.Environ(), "DOCKER_HOST=unix://"+l.socket, "DOCKER_CONFIG="+filepath.Join(l.dir, "docker"))
	cmd.Cancel, cmd.WaitDelay = func() error { return cmd.Process.Signal(os.Interrupt) }, time.Minute
	output, err := cmd.CombinedOutput()
	return string(output), err
}

func (l laptop) deploy(ctx context.Context, d Deployment) (string, error) {
	command := []string{
		l.netctl, "stack", "deploy", "--detach", "--resolve-image=never", fmt.Sprint("--prune=", d.Prune),
	}
	if d.OldClient {
		command[0] = l.oldNetctl
	}
	if d.OldClient || d.NamesFile {
		command = append(command, "-c", "compose.yaml")
	}
	if d.RenewAnonymous {
		command = append(command, "--renew-anon-volumes")
	}
	for _, name := range d.Confirmed {
		command = append(command, "--confirm-loss", name)
	}
	return l.run(ctx, d.Checkout, append(command, d.Stack)...)
}
