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
	"testing"
	"time"

	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
	"shoal/test/soak"
)

var (
	seed     = flag.Uint64("edits.seed", 0, "seed of the sequences (default: a random seed)")
	duration = flag.Duration("edits.time", 2*time.Minute, "time after which no further batch of sequences begins")
)

func TestMain(m *testing.M) {
	ServeSSH()
	m.Run()
}

// TestLabEditsLoseNoData runs the sequences with real daemons and netctl. Every second batch changes nodes.
func TestLabEditsLoseNoData(t *testing.T) {
	const lastWithoutProjects, batchSize = 5, 12
	netctl, oldNetctl := labtest.Program(t, "netctl"), labtest.Releases[lastWithoutProjects-1].Program(t, "netctl")
	program, err := os.ReadFile(labtest.Program(t, "soakapp"))
	if err != nil {
		t.Fatal(err)
	}
	ReplaceSSH(t)
	l := labtest.Up(t, lab.Config{Hosts: 3, Dir: "/run/shoal-edits", Prefix: "edits", Subnet: "10.96.254.0/24"})
	hosts, used := l.Hosts(), false
	search := Search{Clusters: 1, Stacks: 3, WithCluster: func(use func(*Cluster) error) error {
		if used {
			labtest.Reset(t, l)
		}
		used = true
		client := laptop{t.TempDir(), hosts[0].Socket, netctl, oldNetctl}
		c := &Cluster{
			Hosts: hosts, Dir: client.dir, Program: program, Deploy: client.deploy,
			Uninstall: func(ctx context.Context, destination string) (string, error) {
				return client.run(ctx, "", netctl, "uninstall", destination)
			},
			PowerCut: func(ctx context.Context, host int) error { return l.PowerCut(ctx, hosts[host]) },
			Start: func(ctx context.Context, host int) error {
				return errors.Join(l.Plug(ctx, hosts[host]), l.StartDaemon(ctx, hosts[host]))
			},
		}
		if err := c.Prepare(t.Context()); err != nil {
			return err
		}
		return use(c)
	}}
	*seed = cmp.Or(*seed, 1+rand.Uint64N(1_000_000))
	t.Log("seed", *seed)
	random, end, changeNodes := rand.New(rand.NewPCG(*seed, 0)), time.Now().Add(*duration), true
	search.Run(t, func() (batch [][]soak.Step) {
		changeNodes = !changeNodes
		for time.Now().Before(end) && (len(batch) == 0 || !changeNodes && len(batch) < batchSize) {
			batch = append(batch, Generate(random.Uint64(), changeNodes))
		}
		return batch
	})
}

// laptop runs netctl in a mount namespace, so that the daemons cannot see the checkouts.
type laptop struct{ dir, socket, netctl, oldNetctl string }

func (l laptop) run(ctx context.Context, checkout string, command ...string) (string, error) {
	const script = `mkdir -p "$1" "$2" && mount --bind "$1" "$2" && cd "$2$3" && shift 3 && exec "$@"`
	cmd := exec.CommandContext(ctx, "unshare",
		append([]string{"--mount", "sh", "-c", script, "sh", l.dir + ClientDir, l.dir + ServerDir, checkout},
			command...)...)
	cmd.Env = append(os.Environ(), "DOCKER_HOST=unix://"+l.socket, "DOCKER_CONFIG="+filepath.Join(l.dir, "docker"))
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
