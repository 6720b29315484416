package runtimetest

import (
	"errors"
	"reflect"
	"slices"
	"syscall"
	"time"

	"github.com/containerd/errdefs"

	"shoal/control/api"
	"shoal/node/runtime"
)

func testLife(c *Case) {
	spec := c.Container("run")
	spec.Mounts = []runtime.Mount{{Type: "tmpfs", Target: "/t"}}
	c.must(c.Runtime.Create(c.Ctx(), spec))
	status, err := c.Runtime.Get(c.Ctx(), spec.ID)
	c.must(err)
	if status.State != runtime.Created || !slices.Equal(status.Mounts, spec.Mounts) || status.CreatedAt.IsZero() ||
		status.Labels["shoal.task"] != "t1" || status.Name != spec.Name {
		c.Fatalf("created %+v", status)
	}
	pid, err := c.Runtime.Start(c.Ctx(), spec.ID)
	c.must(err)
	again, err := c.Runtime.Start(c.Ctx(), spec.ID)
	if err != nil || again != pid {
		c.Errorf("second start: %d %v, first %d", again, err, pid)
	}
	status, err = c.Runtime.Get(c.Ctx(), spec.ID)
	c.must(err)
	if status.State != runtime.Running || status.PID != pid || status.StartedAt.IsZero() {
		c.Fatalf("running %+v", status)
	}
	c.must(c.Runtime.Remove(c.Ctx(), spec.ID))
	c.must(c.Runtime.Remove(c.Ctx(), spec.ID))
	_, err = c.Runtime.Get(c.Ctx(), spec.ID)
	c.refused(err, errdefs.ErrNotFound, api.NotFound)
}

func testExitCode(c *Case) {
	for _, code := range []string{"0", "3"} {
		spec := c.Container("exit", code)
		c.Start(spec)
		if got := c.End(spec.ID).ExitCode; got != int(code[0]-'0') {
			c.Errorf("exit code %d, not %s", got, code)
		}
		_, err := c.Runtime.Start(c.Ctx(), spec.ID)
		c.refused(err, errdefs.ErrFailedPrecondition, api.Conflict)
		c.must(c.Runtime.Stop(c.Ctx(), spec.ID, "", time.Second))
	}
}

func testStop(c *Case) {
	for signal, code := range map[string]int{"": 128 + int(syscall.SIGTERM), "SIGUSR1": 128 + int(syscall.SIGUSR1)} {
		spec := c.Container("run")
		spec.StopSignal = signal
		c.Start(spec)
		c.must(c.Runtime.Stop(c.Ctx(), spec.ID, "", Timeout))
		if got := c.End(spec.ID).ExitCode; got != code {
			c.Errorf("stop signal %q: exit code %d, not %d", signal, got, code)
		}
	}
	spec := c.Container("run")
	c.Start(spec)
	c.refused(c.Runtime.Stop(c.Ctx(), spec.ID, "SIGNOSUCH", Timeout), errdefs.ErrInvalidArgument, api.Invalid)
	c.must(c.Runtime.Stop(c.Ctx(), spec.ID, "SIGUSR1", Timeout))
	if got := c.End(spec.ID).ExitCode; got != 128+int(syscall.SIGUSR1) {
		c.Errorf("the signal of a request: exit code %d", got)
	}
}

func testStubborn(c *Case) {
	spec := c.Container("stubborn")
	c.Start(spec)
	begin := time.Now()
	c.must(c.Runtime.Stop(c.Ctx(), spec.ID, "", 300*time.Millisecond))
	if took := time.Since(begin); took < 300*time.Millisecond {
		c.Errorf("killed after %v, before the grace was over", took)
	}
	if got := c.End(spec.ID).ExitCode; got != 128+int(syscall.SIGKILL) {
		c.Errorf("exit code %d", got)
	}
}

func testKill(c *Case) {
	spec := c.Container("stubborn")
	c.Start(spec)
	for _, signal := range []string{"SIGNOSUCH", "99", "0"} {
		c.refused(c.Runtime.Kill(c.Ctx(), spec.ID, signal), errdefs.ErrInvalidArgument, api.Invalid)
	}
	c.must(c.Runtime.Kill(c.Ctx(), spec.ID, "KILL"))
	if got := c.End(spec.ID).ExitCode; got != 128+int(syscall.SIGKILL) {
		c.Errorf("exit code %d", got)
	}
	c.refused(c.Runtime.Kill(c.Ctx(), spec.ID, "9"), errdefs.ErrFailedPrecondition, api.Conflict)
}

func testRefusals(c *Case) {
	missing := NewID()
	_, err := c.Runtime.Start(c.Ctx(), missing)
	c.refused(err, errdefs.ErrNotFound, api.NotFound)
	_, err = c.Runtime.Wait(c.Ctx(), missing)
	c.refused(err, errdefs.ErrNotFound, api.NotFound)
	c.refused(c.Runtime.Stop(c.Ctx(), missing, "", 0), errdefs.ErrNotFound, api.NotFound)
	c.refused(c.Runtime.Kill(c.Ctx(), missing, "9"), errdefs.ErrNotFound, api.NotFound)

	spec := c.Container("run")
	c.must(c.Runtime.Create(c.Ctx(), spec))
	c.refused(c.Runtime.Create(c.Ctx(), spec), errdefs.ErrAlreadyExists, api.Conflict)
	c.refused(c.Runtime.Kill(c.Ctx(), spec.ID, "9"), errdefs.ErrFailedPrecondition, api.Conflict)

	for what, spoil := range map[string]func(*runtime.Container){
		"id":         func(s *runtime.Container) { s.ID = "../x" },
		"mount type": func(s *runtime.Container) { s.Mounts = []runtime.Mount{{Type: "x", Target: "/x"}} },
		"mount source": func(s *runtime.Container) {
			s.Mounts = []runtime.Mount{{Type: "bind", Source: "/no/such", Target: "/x"}}
		},
		"device": func(s *runtime.Container) {
			s.Mounts = []runtime.Mount{{Type: "device", Source: "/dev/null", Target: "/x"}}
		},
		"mount target": func(s *runtime.Container) { s.Mounts = []runtime.Mount{{Type: "tmpfs", Target: "x"}} },
		"capability":   func(s *runtime.Container) { s.CapAdd = []string{"FLY"} },
		"stop signal":  func(s *runtime.Container) { s.StopSignal = "SIGNOSUCH" },
		"signal 99":    func(s *runtime.Container) { s.StopSignal = "99" },
		"image's name": func(s *runtime.Container) { s.Image = "No Name" },
		"mount over everything": func(s *runtime.Container) {
			s.Mounts = []runtime.Mount{{Type: "tmpfs", Target: "/x/.."}}
		},
		"read-only mount over its names": func(s *runtime.Container) {
			s.Hosts = "/etc/hosts"
			s.Mounts = []runtime.Mount{{Type: "bind", Source: c.TempDir(), Target: "/etc", ReadOnly: true}}
		},
	} {
		bad := c.Container("run")
		spoil(&bad)
		err := c.Runtime.Create(c.Ctx(), bad)
		if !errors.Is(err, errdefs.ErrInvalidArgument) {
			c.Errorf("bad %s: %v", what, err)
		}
		if _, err := c.Runtime.Get(c.Ctx(), bad.ID); !errors.Is(err, errdefs.ErrNotFound) {
			c.Errorf("bad %s leaves a container: %v", what, err)
		}
	}
}

func testRemoveRunning(c *Case) {
	spec := c.Container("stubborn")
	c.Start(spec)
	c.must(c.Runtime.Remove(c.Ctx(), spec.ID))
	c.must(c.Runtime.Create(c.Ctx(), spec))
}

func testRemoveWhileWaiting(c *Case) {
	spec := c.Container("run")
	c.must(c.Runtime.Create(c.Ctx(), spec))
	ended := make(chan error, 1)
	go func() {
		_, err := c.Runtime.Wait(c.Ctx(), spec.ID)
		ended <- err
	}()
	c.must(c.Runtime.Remove(c.Ctx(), spec.ID))
	c.refused(<-ended, errdefs.ErrNotFound, api.NotFound)
}

// testMarkLost checks that the mark changes nothing else, and applies only to one run of the container.
func testMarkLost(c *Case) {
	spec := c.Container("exit", "3")
	c.must(c.Runtime.Create(c.Ctx(), spec))
	c.refused(c.Runtime.MarkLost(c.Ctx(), spec.ID), errdefs.ErrInvalidArgument, api.Invalid)
	_, err := c.Runtime.Start(c.Ctx(), spec.ID)
	c.must(err)
	want := c.End(spec.ID)
	want.Lost = true
	c.must(c.Runtime.MarkLost(c.Ctx(), spec.ID))
	if got := c.End(spec.ID); !reflect.DeepEqual(got, want) {
		c.Errorf("got\n%+v, want\n%+v", got, want)
	}
	c.must(c.Runtime.Recreate(c.Ctx(), spec))
	_, err = c.Runtime.Start(c.Ctx(), spec.ID)
	c.must(err)
	if again := c.End(spec.ID); again.Lost || again.ExitCode != 3 {
		c.Errorf("started again: %+v", again)
	}
}

// testRestore: a container of which only the status was kept is listed with it.
func testRestore(c *Case) {
	spec := c.Container("exit", "3")
	c.Start(spec)
	was := c.End(spec.ID)
	c.must(c.Runtime.Restore(c.Ctx(), runtime.Status{ID: spec.ID, State: runtime.Exited})) // it is there already
	c.must(c.Runtime.Remove(c.Ctx(), spec.ID))
	c.must(c.Runtime.Restore(c.Ctx(), was))
	now, err := c.Runtime.Get(c.Ctx(), spec.ID)
	c.must(err)
	if was.NoFiles = true; !reflect.DeepEqual(now, was) {
		c.Errorf("restored\n%+v, and it was\n%+v", now, was)
	}
	if ended := c.End(spec.ID); ended.ExitCode != 3 {
		c.Errorf("exit code %d", ended.ExitCode)
	}
	if size, err := c.Runtime.DiskUsage(c.Ctx(), spec.ID); size != 0 || err != nil {
		c.Errorf("it has %d bytes: %v", size, err)
	}
	c.must(c.Runtime.Recreate(c.Ctx(), spec))
	_, err = c.Runtime.Start(c.Ctx(), spec.ID)
	c.must(err)
	if again := c.End(spec.ID); again.NoFiles || again.ExitCode != 3 {
		c.Errorf("started again: %+v", again)
	}
}

func testList(c *Case) {
	one, two := c.Container("run"), c.Container("exit", "7")
	c.must(c.Runtime.Create(c.Ctx(), one))
	c.Start(two)
	c.End(two.ID)
	all, err := c.Runtime.List(c.Ctx())
	c.must(err)
	for _, want := range []struct {
		id    string
		state runtime.State
	}{{one.ID, runtime.Created}, {two.ID, runtime.Exited}} {
		if !slices.ContainsFunc(all, func(s runtime.Status) bool { return s.ID == want.id && s.State == want.state }) {
			c.Errorf("%s is not listed as %s: %+v", want.id, want.state, all)
		}
	}
}
