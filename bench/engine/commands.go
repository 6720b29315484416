package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// usage is the duration of an operation and the CPU time that the engine used meanwhile.
type usage struct{ elapsed, cpu time.Duration }

// meter measures a usage.
type meter struct {
	cgroup cgroup
	began  time.Time
	cpu    time.Duration
	err    error
}

func startMeter(c cgroup) meter {
	cpu, err := c.cpu()
	return meter{c, time.Now(), cpu, err}
}

func (m meter) stop() (usage, error) {
	elapsed := time.Since(m.began)
	cpu, err := m.cgroup.cpu()
	return usage{elapsed, cpu - m.cpu}, errors.Join(m.err, err)
}

// timed runs the docker CLI like dockerTo, and measures it.
func (e *engine) timed(ctx context.Context, stdout io.Writer, args ...string) (_ usage, stderr string, _ error) {
	m := startMeter(e.cgroup)
	stderr, failed := e.dockerTo(ctx, stdout, args...)
	used, err := m.stop()
	return used, stderr, errors.Join(failed, err)
}

// command collects the durations and CPU times of a docker command.
type command struct{ elapsed, cpu *row }

func newCommand(name string, target float64) command {
	return command{&row{name: name, unit: "ms", target: target}, &row{name: name + ": CPU time", unit: "ms"}}
}

// add records the usage of an engine, multiplied by scale.
func (c command) add(engine int, used usage, scale float64) {
	c.elapsed.add(engine, scale*milliseconds(used.elapsed))
	c.cpu.add(engine, scale*milliseconds(used.cpu))
}

// inTurn calls measure for one engine at a time. Each round begins with another engine.
func (b *bench) inTurn(rounds int, measure func(i int, e *engine) error) error {
	for round := range rounds {
		for turn := range b.engines {
			i := (round + turn) % len(b.engines)
			if err := measure(i, b.engines[i]); err != nil {
				return fmt.Errorf("%s: %w", b.engines[i].name, err)
			}
		}
	}
	return nil
}

// flush writes the dirty pages of the data directory's file system, so that a command does not wait for earlier ones.
func (b *bench) flush() error {
	dir, err := os.Open(b.dir)
	if err != nil {
		return err
	}
	defer dir.Close()
	return os.NewSyscallError("syncfs", unix.Syncfs(int(dir.Fd())))
}

func (b *bench) measureRun(ctx context.Context) error {
	progress("docker run")
	args := []string{"run", "--rm", toolImage, "true"}
	// The first container of an engine also sets up the default bridge.
	err := b.concurrently(ctx, func(e *engine, ctx context.Context) error { return e.docker(ctx, args...) })
	if err := errors.Join(err, b.flush()); err != nil {
		return err
	}
	run := newCommand("`docker run --rm true`", 0.45)
	err = b.inTurn(b.runs, func(i int, e *engine) error {
		used, _, err := e.timed(ctx, nil, args...)
		run.add(i, used, 1)
		return err
	})
	if err == nil {
		b.rows = append(b.rows, run.elapsed, run.cpu)
	}
	return err
}

func (b *bench) measureImages(ctx context.Context) error {
	return b.measureImage(ctx, fmt.Sprintf("%d MB", b.imageMB), writeLargeImage, b.wants(onlySave), b.wants(onlyLoad))
}

func (b *bench) measureRandomImage(ctx context.Context) error {
	return b.measureImage(ctx, fmt.Sprintf("%d random files of 1 MB", b.imageMB), writeRandomImage, false, true)
}

// measureImage loads, optionally saves, and removes the image that write creates.
func (b *bench) measureImage(ctx context.Context, what string, write func(path string, size int) error,
	wantSave, wantLoad bool) error {
	progress("image, " + what)
	archive, saved := filepath.Join(b.dir, "large.tar"), filepath.Join(b.dir, "saved.tar")
	if err := write(archive, b.imageMB*megabyte); err != nil {
		return err
	}
	save := newCommand("`docker save`, "+what, 0.7)
	load := newCommand("`docker load`, "+what, 1)
	measure := func(c command, i int, args ...string) error {
		if err := b.flush(); err != nil {
			return err
		}
		used, _, err := b.engines[i].timed(ctx, nil, args...)
		c.add(i, used, 1)
		return err
	}
	err := b.inTurn(b.rounds, func(i int, e *engine) error {
		if err := measure(load, i, "load", "--quiet", "--input", archive); err != nil {
			return err
		}
		if wantSave {
			if err := measure(save, i, "save", "--output", saved, largeImage); err != nil {
				return err
			}
			if err := errors.Join(checkSize(saved, b.imageMB*megabyte), os.Remove(saved)); err != nil {
				return err
			}
		}
		return e.docker(ctx, "image", "rm", largeImage)
	})
	if err == nil && wantSave {
		b.rows = append(b.rows, save.elapsed, save.cpu)
	}
	if err == nil && wantLoad {
		b.rows = append(b.rows, load.elapsed, load.cpu)
	}
	return err
}

// checkSize returns an error if the output of a command is smaller than its content.
func checkSize(path string, want int) error {
	info, err := os.Stat(path)
	if err == nil && info.Size() < int64(want) {
		err = fmt.Errorf("the output has only %d of %d bytes", info.Size(), want)
	}
	return err
}

// measureLogs divides the logs among the rounds, and scales the result of each round to the whole size.
func (b *bench) measureLogs(ctx context.Context) error {
	progress("logs")
	write := newCommand(fmt.Sprintf("Writing %d MB of logs", b.logMB), 0.5)
	read := newCommand(fmt.Sprintf("`docker logs`, %d MB", b.logMB), 0.5)
	megabytes := max(1, b.logMB/b.rounds)
	scale := float64(b.logMB) / float64(megabytes)
	err := b.inTurn(b.rounds, func(i int, e *engine) error {
		if err := b.flush(); err != nil {
			return err
		}
		wrote, fetched, err := e.writeAndReadLogs(ctx, megabytes)
		write.add(i, wrote, scale)
		read.add(i, fetched, scale)
		return err
	})
	if err == nil {
		b.rows = append(b.rows, write.elapsed, write.cpu, read.elapsed, read.cpu)
	}
	return err
}

// writeAndReadLogs runs a container that writes logs as fast as the engine accepts them, and then reads the logs. The
// container measures the duration of its writes, which therefore excludes its start and exit.
func (e *engine) writeAndReadLogs(ctx context.Context, megabytes int) (wrote, read usage, err error) {
	const name = "logs"
	create := append([]string{"create", "--name", name, "--network", "none", "--log-opt", "max-size=10g", toolImage,
		"time", "-f", "%e", "cat"}, slices.Repeat([]string{logLinesPath}, megabytes)...)
	if err := e.docker(ctx, create...); err != nil {
		return wrote, read, err
	}
	m := startMeter(e.cgroup)
	failed := errors.Join(e.docker(ctx, "start", name), e.docker(ctx, "wait", name))
	if wrote, err = m.stop(); err != nil || failed != nil {
		return wrote, read, errors.Join(failed, err)
	}
	// The CLI makes one system call per line. A file in memory adds less to that than a pipe or a disk.
	fd, err := unix.MemfdCreate(name, unix.MFD_CLOEXEC)
	if err != nil {
		return wrote, read, fmt.Errorf("create a file for the logs: %w", err)
	}
	output := os.NewFile(uintptr(fd), name)
	defer output.Close()
	read, seconds, err := e.timed(ctx, output, "logs", name)
	if err != nil {
		return wrote, read, err
	}
	if wrote.elapsed, err = time.ParseDuration(strings.TrimSpace(seconds) + "s"); err != nil {
		return wrote, read, fmt.Errorf("read the duration that the container measured: %w", err)
	}
	complete := checkSize("/proc/self/fd/"+strconv.Itoa(fd), megabytes*megabyte)
	return wrote, read, errors.Join(complete, e.docker(ctx, "rm", name))
}
