package web

import (
	"context"
	"debug/elf"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"shoal/test/framework/lab"
)

// buildIDOffset is the position of the build ID in its ELF note.
const buildIDOffset = 16

// OtherBuild copies the daemon into dir with another build ID, by which helper processes recognize an upgrade.
func OtherBuild(shoald, dir string) (string, error) {
	file, err := elf.Open(shoald)
	if err != nil {
		return "", err
	}
	defer file.Close()
	note := file.Section(".note.go.buildid")
	if note == nil {
		return "", fmt.Errorf("%s has no build ID", shoald)
	}
	program, err := os.ReadFile(shoald)
	if err != nil {
		return "", err
	}
	program[note.Offset+buildIDOffset]++
	path := filepath.Join(dir, "shoald")
	return path, os.WriteFile(path, program, 0o755)
}

// Upgrade replaces each host's daemon with another build of shoald, and waits until the host runs a new proxy. dir is
// an empty directory for that build.
func Upgrade(ctx context.Context, l *lab.Lab, shoald, dir string) error {
	next, err := OtherBuild(shoald, dir)
	if err != nil {
		return fmt.Errorf("create another build: %w", err)
	}
	for _, h := range l.Hosts() {
		old, err := h.ProxyPids()
		if err != nil {
			return err
		}
		if err := errors.Join(l.ReplaceDaemon(ctx, h, next), l.Ready(ctx)); err != nil {
			return err
		}
		if err := AwaitNewProxy(ctx, h, old); err != nil {
			return err
		}
	}
	return nil
}

// AwaitNewProxy waits until the host runs a proxy whose process ID is not in old.
func AwaitNewProxy(ctx context.Context, h lab.Host, old []int) error {
	return lab.WaitFor(ctx, waitTimeout, "a new proxy on "+h.Name, func(context.Context) error {
		now, err := h.ProxyPids()
		if err == nil && !slices.ContainsFunc(now, func(pid int) bool { return !slices.Contains(old, pid) }) {
			err = fmt.Errorf("the proxy is still process %v", now)
		}
		return err
	})
}

// AwaitProxies waits until each host runs exactly n proxy processes.
func AwaitProxies(ctx context.Context, l *lab.Lab, n int) error {
	return lab.WaitFor(ctx, waitTimeout, "the proxy processes", func(context.Context) error {
		for _, h := range l.Hosts() {
			if pids, err := h.ProxyPids(); err != nil || len(pids) != n {
				return errors.Join(fmt.Errorf("%s runs %d proxies instead of %d", h.Name, len(pids), n), err)
			}
		}
		return nil
	})
}
