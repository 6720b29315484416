package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sync/errgroup"

	"shoal/test/framework/lab"
)

// bench is one run of the benchmark.
type bench struct {
	options
	// engines lists the builds of Shoal and then dockerd.
	engines []*engine
	rows    []*row
}

// engine is shoald or dockerd with its containerd, on a lab of one host.
type engine struct {
	name   string
	config lab.Config
	cgroup cgroup
	// cli is the path of the docker CLI.
	cli  string
	host lab.Host
}

func (b *bench) names() (names []string) {
	for _, e := range b.engines {
		names = append(names, e.name)
	}
	return names
}

// prepare describes the engines and writes the image for the containers.
func (b *bench) prepare() error {
	for _, build := range b.builds {
		// Helper programs, such as the log writer, are in the directory of shoald.
		e, err := b.addEngine(build.name, build.path, filepath.Join(filepath.Dir(build.path), "shoal-*"))
		if err != nil {
			return err
		}
		e.config.Shoald = filepath.Join(e.config.Containerd, filepath.Base(build.path))
		// A lab turns these default limits off, which could save work.
		e.config.DaemonFlags = []string{"--busy-at", "cpu=90%,memory=90%,disk=90%"}
	}
	e, err := b.addEngine("dockerd", filepath.Join(b.dockerd, "dockerd"), filepath.Join(b.dockerd, "docker-*"))
	if err != nil {
		return fmt.Errorf("%w: test/tools/setup/packages bench installs dockerd", err)
	}
	e.config.Dockerd = e.config.Containerd
	return writeToolImage(b.toolArchive())
}

func (b *bench) toolArchive() string { return filepath.Join(b.dir, "tool.tar") }

// addEngine adds an engine with its own copies of all programs. Engines that ran the same files would share pages,
// and each would be charged only a part of them.
func (b *bench) addEngine(name, daemon, helperPattern string) (*engine, error) {
	id := strconv.Itoa(len(b.engines) + 1)
	bin := filepath.Join(b.dir, "bin"+id)
	helpers, err := filepath.Glob(helperPattern)
	if err != nil {
		return nil, fmt.Errorf("find the binaries of %s: %w", name, err)
	}
	for _, program := range append(helpers, daemon, "containerd", "containerd-shim-runc-v2") {
		if err := copyProgram(program, bin); err != nil {
			return nil, fmt.Errorf("copy the binaries of %s: %w", name, err)
		}
	}
	group, err := newCgroup("shoal-bench-" + b.prefix + id)
	if err != nil {
		return nil, err
	}
	// The labs are not connected to each other, so they can use the same subnet.
	e := &engine{name: name, cgroup: group, cli: b.cli, config: lab.Config{
		Hosts: 1, Dir: filepath.Join(b.dir, id), Prefix: b.prefix + id, Subnet: b.subnet, NoCluster: true,
		Containerd: bin, Cgroup: string(group), RuntimeTmpfs: true, Timeout: b.timeout,
	}}
	b.engines = append(b.engines, e)
	return e, nil
}

// copyProgram copies a program into dir. A name without a slash is searched in PATH.
func copyProgram(program, dir string) error {
	path, err := exec.LookPath(program)
	if err != nil {
		return err
	}
	content, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	return errors.Join(os.MkdirAll(dir, 0o755), os.WriteFile(filepath.Join(dir, filepath.Base(path)), content, 0o755))
}

// removeFiles removes the data directory, unless a lab in it could not be taken down.
func (b *bench) removeFiles() error {
	for _, e := range b.engines {
		if _, err := os.Stat(e.config.Dir); err == nil {
			return fmt.Errorf("the lab of %s still exists: run bin/labctl -dir %s down", e.name, e.config.Dir)
		}
	}
	return os.RemoveAll(b.dir)
}

// withEngines starts all engines, calls measure, and removes the engines with their containers and images.
func (b *bench) withEngines(ctx context.Context, measure func(context.Context) error) (err error) {
	cleanup := context.WithoutCancel(ctx)
	defer func() { err = errors.Join(err, b.concurrently(cleanup, (*engine).down)) }()
	err = b.concurrently(ctx, func(e *engine, ctx context.Context) error { return e.up(ctx, b.toolArchive()) })
	if err != nil {
		return err
	}
	return measure(ctx)
}

// concurrently calls do for all engines at the same time, and waits for all calls.
func (b *bench) concurrently(ctx context.Context, do func(*engine, context.Context) error) error {
	var group errgroup.Group
	for _, e := range b.engines {
		group.Go(func() error {
			if err := do(e, ctx); err != nil {
				return fmt.Errorf("%s: %w", e.name, err)
			}
			return nil
		})
	}
	return group.Wait()
}

func (e *engine) up(ctx context.Context, image string) error {
	l, err := lab.New(e.config)
	if err != nil {
		return err
	}
	if err := e.cgroup.create(); err != nil {
		return err
	}
	if err := l.Up(ctx); err != nil {
		return errors.Join(err, e.cgroup.remove(context.WithoutCancel(ctx)))
	}
	e.host = l.Hosts()[0]
	return e.host.LoadImage(ctx, image)
}

func (e *engine) down(ctx context.Context) error {
	if e.host == (lab.Host{}) {
		return nil
	}
	e.host = lab.Host{}
	l, err := lab.Open(e.config.Dir)
	if err != nil {
		return err
	}
	return errors.Join(l.Down(ctx), e.cgroup.remove(ctx))
}

// docker runs the docker CLI and discards its output.
func (e *engine) docker(ctx context.Context, args ...string) error {
	_, err := e.dockerTo(ctx, nil, args...)
	return err
}

// dockerTo runs the docker CLI with its standard output in stdout, and returns its standard error.
func (e *engine) dockerTo(ctx context.Context, stdout io.Writer, args ...string) (string, error) {
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, e.cli, args...)
	cmd.Env = []string{"DOCKER_HOST=unix://" + e.host.Socket, "HOME=" + e.host.Dir}
	cmd.Stdout, cmd.Stderr = stdout, &stderr
	if err := cmd.Run(); err != nil {
		return "", fmt.Errorf("docker %s: %w: %s", strings.Join(args, " "), err, bytes.TrimSpace(stderr.Bytes()))
	}
	return stderr.String(), nil
}
