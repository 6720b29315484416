package soak

import (
	"bytes"
	"cmp"
	"context"
	"crypto/x509"
	_ "embed" // for the stack file
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing/fstest"
	"text/template"
	"time"

	dockerspec "github.com/moby/docker-image-spec/specs-go/v1"

	"shoal/node/runtime/runtimetest"
	"shoal/test/framework/lab"
)

// Hosts is the size of the lab: three managers and two workers.
const Hosts = 5

// Config describes a run.
type Config struct {
	Lab *lab.Lab
	// Netctl and App are the paths of netctl and of test/tools/soakapp.
	Netctl, App string
	// Daemons are the builds of shoald between which the operation upgrade alternates.
	Daemons [2]string
	// Release is the daemon of an older release, if the lab runs that release until the first upgrade.
	Release string
	// Dir is an empty directory outside the hosts' disks.
	Dir string
	// Timeout limits each command, and each wait for the cluster.
	Timeout time.Duration
	Log     io.Writer
}

// cluster is the state of a run.
type cluster struct {
	Config
	*shared
	// random makes the choices of the current step.
	random *rand.Rand
	// avoided is the host of the current fault or role change. Commands go to another manager.
	avoided string
	// preferred is the manager that receives the commands, if the step needs a specific manager.
	preferred string
}

// shared is the state that outlasts a step.
type shared struct {
	floating netip.Addr
	roots    atomic.Pointer[x509.CertPool]
	history  history
	project  project
	partner  partner
	notified notifications
	said     transcript
	// databaseUse is locked to stop the database's clients.
	databaseUse sync.RWMutex
	// clockOffset is the time.Duration by which the hosts' clocks are ahead of the machine's clock.
	clockOffset atomic.Int64
	// imagesAged is set once a clock has jumped, so that nodes may have removed the unused images of the project.
	imagesAged atomic.Bool
	// deployments and upgrades count those operations.
	deployments, upgrades int
	// tunneled is the name of the worker that is a tunnel node, or "".
	tunneled string
}

//go:embed stack.yaml
var stackFile string

var stack = template.Must(template.New("stack").Parse(stackFile))

// release is one version of the stack file.
type release struct {
	Journal, Image, Secret string
	Replicas, Database     int
	Labels                 []string
	// Bound adds the label that binds the database to its volume. A file without it must not end the binding.
	Bound bool
}

// oldest is the first release, except that it binds no volume.
var oldest = release{Image: "v1", Secret: "0", Replicas: 2}

// fork returns a copy for an operation that runs beside a fault.
func (c *cluster) fork() *cluster {
	forked := *c
	forked.random = rand.New(rand.NewPCG(c.random.Uint64(), 2))
	return &forked
}

// runsRelease reports whether the lab still runs the previous release.
func (c *cluster) runsRelease() bool { return c.Release != "" && c.upgrades == 0 }

func sortedKeys[V any](m map[string]V) []string { return slices.Sorted(maps.Keys(m)) }

func pick[T any](random *rand.Rand, from ...T) T { return from[random.IntN(len(from))] }

func (c *cluster) path(name string) string { return filepath.Join(c.Dir, name) }

// manager returns the host that receives the commands for the cluster.
func (c *cluster) manager() lab.Host {
	hosts := c.Lab.Hosts()
	return hosts[slices.IndexFunc(hosts, func(h lab.Host) bool {
		return h.Name == c.preferred || c.preferred == "" && h.Name != c.avoided
	})]
}

// output runs netctl on a host. The arguments are separated by blanks.
func (c *cluster) output(ctx context.Context, h lab.Host, arguments string, stdin io.Reader) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	var stdout, stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, c.path("netctl"), strings.Fields(arguments)...)
	cmd.Env = append(os.Environ(), "DOCKER_HOST=unix://"+h.Socket, "DOCKER_CONFIG="+c.path("docker"))
	cmd.Dir, cmd.Stdin, cmd.Stdout, cmd.Stderr = c.Dir, stdin, &stdout, &stderr
	err := cmd.Run()
	c.said.add(slices.Concat(stderr.Bytes(), stdout.Bytes()))
	if err != nil {
		const shown = 2000
		err = cmp.Or(ctx.Err(), err) // await then reports the error of the previous attempt
		text := stdout.String() + stderr.String()
		return "", fmt.Errorf("netctl %s on %s: %w\n%s", arguments, h.Name, err, text[max(0, len(text)-shown):])
	}
	return stdout.String(), nil
}

// query returns the words that a command prints on a manager.
func (c *cluster) query(ctx context.Context, arguments string) ([]string, error) {
	text, err := c.output(ctx, c.manager(), arguments, nil)
	return strings.Fields(text), err
}

// runOn runs commands on a host until one fails.
func (c *cluster) runOn(ctx context.Context, h lab.Host, commands ...string) error {
	for _, arguments := range commands {
		if _, err := c.output(ctx, h, arguments, nil); err != nil {
			return err
		}
	}
	return nil
}

// run runs commands on a manager until one fails.
func (c *cluster) run(ctx context.Context, commands ...string) error {
	return c.runOn(ctx, c.manager(), commands...)
}

// await repeats a check until it passes.
func (c *cluster) await(ctx context.Context, what string, check func(context.Context) error) error {
	return lab.WaitFor(ctx, c.Timeout, what, func(ctx context.Context) error {
		err := check(ctx)
		if err != nil {
			sleep(ctx, 200*time.Millisecond) // most checks start processes, which would starve the cluster
		}
		return err
	})
}

func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}

func (c *cluster) deploy(ctx context.Context, r release) error {
	r.Journal = c.path("journal")
	var text bytes.Buffer
	if err := errors.Join(stack.Execute(&text, r), os.WriteFile(c.path("key.txt"), []byte(r.Secret), 0o600),
		os.WriteFile(c.path("stack.yaml"), text.Bytes(), 0o600)); err != nil {
		return err
	}
	return c.run(ctx, "stack deploy -c stack.yaml soak")
}

// unusedAddr returns the nth address of the lab's subnet that no host can have.
func (c *cluster) unusedAddr(n byte) netip.Addr {
	address := c.Lab.Outside().As4()
	address[3] = lab.MaxHosts + n
	return netip.AddrFrom4(address)
}

// setUp deploys the workload.
func (c *cluster) setUp(ctx context.Context) error {
	if err := errors.Join(lab.CopyWithClock(c.Netctl, c.path("netctl"), 0), os.Mkdir(c.path("journal"), 0o755),
		c.setClocks(ctx), c.loadImages(ctx), c.run(ctx, "swarm update --snapshot-interval 1000")); err != nil {
		return err
	}
	first := oldest
	first.Bound = true
	err := c.await(ctx, "a floating address", func(ctx context.Context) error { // the nodes must agree on a version
		return c.run(ctx, "address create web "+c.floating.String())
	})
	if err == nil {
		err = errors.Join(c.keepStandbys(ctx), c.deployAddresses(ctx), c.deploy(ctx, first), c.editProject(ctx))
	}
	if err != nil {
		return err
	}
	for _, h := range c.standaloneHosts() {
		if err := c.runOn(ctx, h, "run -d --name standalone --restart always -p 8081:80 soak/app:v1 web"); err != nil {
			return err
		}
	}
	return errors.Join(c.run(ctx, "snapshot save snapshot.gz"), c.trustRoots(ctx))
}

// standaloneHosts returns a manager and a worker.
func (c *cluster) standaloneHosts() []lab.Host { return c.Lab.Hosts()[lab.Managers-1 : lab.Managers+1] }

func (c *cluster) loadImages(ctx context.Context) error {
	program, err := os.ReadFile(c.App)
	if err != nil {
		return err
	}
	var config dockerspec.DockerOCIImageConfig
	config.Entrypoint = []string{"/soakapp"}
	for version := 1; version <= 2; version++ {
		tag := "v" + strconv.Itoa(version)
		files := fstest.MapFS{"soakapp": {Data: program, Mode: 0o755}, "version": {Data: []byte(tag), Mode: 0o644}}
		var archive bytes.Buffer
		if err := runtimetest.WriteImage(&archive, files, config, "soak/app:"+tag); err != nil {
			return err
		}
		for _, h := range c.Lab.Hosts() {
			if _, err := c.output(ctx, h, "load -q", bytes.NewReader(archive.Bytes())); err != nil {
				return err
			}
		}
	}
	return nil
}

// trustRoots gives the clients the current roots of the internal CA.
func (c *cluster) trustRoots(ctx context.Context) error {
	roots, err := c.output(ctx, c.manager(), "http ca", nil)
	if err != nil {
		return err
	}
	pool := x509.NewCertPool()
	if old := c.roots.Load(); old != nil {
		pool = old.Clone()
	}
	pool.AppendCertsFromPEM([]byte(roots))
	c.roots.Store(pool)
	return nil
}
