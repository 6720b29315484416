//go:build lab

package powercut

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/system"
	"golang.org/x/sys/unix"

	"shoal/control/api"
	"shoal/control/api/problem"
	"shoal/control/overview"
	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
	"shoal/test/framework/need"
)

// TestFullDisks fills the disks of all managers. They choose another leader and take orders all the
// same, and once there is room again, tasks start.
func TestFullDisks(t *testing.T) {
	need.Feature(t, "ext4", lab.HaveDisk("ext4"))
	l := labtest.Up(t, lab.Config{
		Hosts: 3, Disk: "ext4", Dir: "/run/shoal-full", Prefix: "full", Subnet: "10.97.2.0/24"},
		"whoami.tar")
	checkFailingLogIsReported(t, l)
	for _, h := range l.Hosts() {
		fill(t, filepath.Join(h.State, "full"))
	}
	leader, other := l.Hosts()[0], l.Hosts()[1]
	if err := l.KillDaemon(t.Context(), leader); err != nil {
		t.Fatal(err)
	}
	await(t, "a service is created with full disks", func(ctx context.Context) error {
		err := other.Call(ctx, http.MethodPost, "/services/create", lab.Service("web", 1), nil)
		if lab.Status(err) == http.StatusConflict {
			return nil // an attempt before could not tell, while the leader changed, that the service is created
		}
		return err
	})
	for _, h := range l.Hosts()[1:] {
		if _, up := l.DaemonPid(h); !up {
			t.Errorf("shoald of %s has ended on its full disk", h.Name)
		}
	}
	for _, h := range l.Hosts() {
		if err := os.Remove(filepath.Join(h.State, "full")); err != nil {
			t.Fatal(err)
		}
	}
	if err := l.Heal(t.Context()); err != nil {
		t.Fatal(err)
	}
	await(t, "its task runs once there is room", func(ctx context.Context) error {
		_, err := lab.Running(ctx, other, "web", 1)
		return err
	})
}

// checkFailingLogIsReported fills the disk of one follower, and writes until its preallocated Raft log file is full.
// Every manager must report that, including the follower, whose own state is then out of date.
func checkFailingLogIsReported(t *testing.T, l *lab.Lab) {
	leader, follower := l.Hosts()[0], l.Hosts()[2]
	fill(t, filepath.Join(follower.State, "full"))
	const logFileBytes, configBytes = 64 << 20, 900 << 10
	for i := range logFileBytes / configBytes {
		spec := swarm.ConfigSpec{Data: make([]byte, configBytes)}
		spec.Name = "filler" + strconv.Itoa(i)
		if err := errors.Join(leader.Call(t.Context(), http.MethodPost, "/configs/create", spec, nil),
			leader.Call(t.Context(), http.MethodDelete, "/configs/"+spec.Name, nil, nil)); err != nil {
			t.Fatal(err)
		}
		var info system.Info
		if err := follower.Call(t.Context(), http.MethodGet, "/info", nil, &info); err != nil {
			t.Fatal(err)
		}
		if info.Swarm.Error != "" {
			break
		}
	}
	reported := func(want bool) func(context.Context) error {
		return func(ctx context.Context) error {
			for _, h := range l.Hosts() {
				var o overview.Overview
				if err := h.Call(ctx, http.MethodGet, "/shoal/overview", nil, &o); err != nil {
					return err
				}
				if slices.ContainsFunc(o.Problems, func(p overview.Problem) bool {
					return p.Severity == problem.Error && strings.Contains(p.Reason, api.TextRaftWrite)
				}) != want {
					return fmt.Errorf("%s reports %+v", h.Name, o.Problems)
				}
			}
			return nil
		}
	}
	await(t, "all managers report the failing Raft log", reported(true))
	if err := os.Remove(filepath.Join(follower.State, "full")); err != nil {
		t.Fatal(err)
	}
	await(t, "the follower recovers", reported(false))
}

// fill leaves no room on the file's disk.
func fill(t *testing.T, path string) {
	t.Helper()
	f, err := os.Create(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	for size := 1 << 24; size >= 1<<9; {
		if _, err := f.Write(make([]byte, size)); err != nil {
			if !errors.Is(err, unix.ENOSPC) {
				t.Fatal(err)
			}
			size /= 2
		}
	}
}

func await(t *testing.T, what string, check func(ctx context.Context) error) {
	t.Helper()
	if err := lab.WaitFor(t.Context(), labtest.Within(time.Minute), what, check); err != nil {
		t.Fatal(err)
	}
}
