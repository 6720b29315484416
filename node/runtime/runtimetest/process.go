package runtimetest

import (
	"slices"
	"time"

	"github.com/containerd/errdefs"

	"shoal/control/api"
	"shoal/node/runtime"
)

func (c *Case) program(id string, p runtime.Process) runtime.Program {
	c.Helper()
	started, err := c.Runtime.StartProcess(c.Ctx(), id, p)
	c.must(err)
	c.Cleanup(func() { started.Close() })
	return started
}

func testProcess(c *Case) {
	spec := c.Container("run")
	c.Start(spec)
	one := c.program(spec.ID, runtime.Process{Args: []string{Program, "exit", "3"}})
	if code, err := one.Wait(c.Ctx()); err != nil || code != 3 || one.PID() <= 0 {
		c.Errorf("process %d: %d %v", one.PID(), code, err)
	}
	talks := c.program(spec.ID, runtime.Process{Args: []string{Program, "print", "well", "1000"}})
	out, errs := c.heard(talks, "")
	if len(out)+len(errs) != 1001*len("well\n") {
		c.Errorf("heard %d and %d bytes", len(out), len(errs))
	}
	listens := c.program(spec.ID, runtime.Process{Args: []string{Program, "cat"}, Stdin: true})
	_, err := listens.Write([]byte("in and out"))
	c.must(err)
	c.heard(listens, "in and out")
	c.must(listens.CloseStdin(c.Ctx()))
	if out, errs := c.heard(listens, ""); out+errs != "" {
		c.Errorf("after the input: %q %q", out, errs)
	}
	for _, p := range []runtime.Program{talks, listens} {
		if code, err := p.Wait(c.Ctx()); err != nil || code != 0 {
			c.Errorf("exit code %d, %v", code, err)
		}
	}
	if _, err := one.Write([]byte("x")); err == nil {
		c.Error("a program without input takes some")
	}
}

// testProcessLeft: a program goes on without its client, but not without its container.
func testProcessLeft(c *Case) {
	spec := c.Container("run")
	c.Start(spec)
	left := c.program(spec.ID, runtime.Process{Args: []string{Program, "stubborn"}})
	c.must(left.Close())
	pids, err := c.Runtime.PIDs(c.Ctx(), spec.ID)
	if err != nil || len(pids) == 0 {
		c.Errorf("processes %v, %v", pids, err)
	}
	c.must(c.Runtime.Stop(c.Ctx(), spec.ID, "", Timeout))
	if code, err := left.Wait(c.Ctx()); err != nil || code == 0 {
		c.Errorf("exit code %d, %v", code, err)
	}
}

func testProcessRefusals(c *Case) {
	run := func(id string, args ...string) error {
		_, err := c.Runtime.StartProcess(c.Ctx(), id, runtime.Process{Args: args})
		return err
	}
	c.refused(run(NewID(), Program), errdefs.ErrNotFound, api.NotFound)
	spec := c.Container("run")
	c.must(c.Runtime.Create(c.Ctx(), spec))
	c.refused(run(spec.ID, Program), errdefs.ErrFailedPrecondition, api.Conflict)
	c.refused(c.Runtime.Pause(c.Ctx(), spec.ID), errdefs.ErrFailedPrecondition, api.Conflict)
	_, err := c.Runtime.PIDs(c.Ctx(), spec.ID)
	c.refused(err, errdefs.ErrFailedPrecondition, api.Conflict)
	_, err = c.Runtime.Stats(c.Ctx(), spec.ID)
	c.refused(err, errdefs.ErrFailedPrecondition, api.Conflict)
	_, err = c.Runtime.Start(c.Ctx(), spec.ID)
	c.must(err)
	c.refused(run(spec.ID), errdefs.ErrInvalidArgument, api.Invalid)
	if run(spec.ID, "/no/such/program") == nil {
		c.Error("a program that is not there starts")
	}
}

func testPause(c *Case) {
	spec := c.Container("run")
	c.Start(spec)
	c.refused(c.Runtime.Unpause(c.Ctx(), spec.ID), errdefs.ErrFailedPrecondition, api.Conflict)
	c.must(c.Runtime.Pause(c.Ctx(), spec.ID))
	if st, err := c.Runtime.Get(c.Ctx(), spec.ID); err != nil || !st.Paused || st.State != runtime.Running {
		c.Errorf("paused: %+v %v", st, err)
	}
	c.refused(c.Runtime.Pause(c.Ctx(), spec.ID), errdefs.ErrFailedPrecondition, api.Conflict)
	_, err := runtime.Exec(c.Ctx(), c.Runtime, spec.ID, []string{Program, "exit", "0"}, 0)
	c.refused(err, errdefs.ErrFailedPrecondition, api.Conflict)
	c.must(c.Runtime.Unpause(c.Ctx(), spec.ID))
	_, err = runtime.Exec(c.Ctx(), c.Runtime, spec.ID, []string{Program, "exit", "0"}, 0)
	c.must(err)
	c.must(c.Runtime.Pause(c.Ctx(), spec.ID))
	began := time.Now()
	c.must(c.Runtime.Stop(c.Ctx(), spec.ID, "", Timeout)) // it hears the signal although it was paused
	if st := c.End(spec.ID); st.Paused || time.Since(began) >= Timeout {
		c.Errorf("stopped after %v: %+v", time.Since(began), st)
	}
}

func testStats(c *Case) {
	spec := c.Container("run")
	c.Start(spec)
	stats, err := c.Runtime.Stats(c.Ctx(), spec.ID)
	if err != nil || stats.MemoryStats.Usage == 0 || stats.CPUStats.CPUUsage.TotalUsage == 0 ||
		stats.PidsStats.Current == 0 || stats.Read.IsZero() {
		c.Errorf("%+v %v", stats, err)
	}
	c.must(c.Runtime.UpdateLimits(c.Ctx(), spec.ID, runtime.Limits{MemoryBytes: 64 << 20, NanoCPUs: 5e8, Pids: 50}))
	c.must(c.Runtime.UpdateLimits(c.Ctx(), spec.ID, runtime.Limits{}))
	c.refused(c.Runtime.UpdateLimits(c.Ctx(), NewID(), runtime.Limits{}), errdefs.ErrNotFound, api.NotFound)
}

func testRename(c *Case) {
	spec := c.Container("run")
	c.must(c.Runtime.Create(c.Ctx(), spec))
	c.must(c.Runtime.Rename(c.Ctx(), spec.ID, "other"))
	all, err := c.Runtime.List(c.Ctx())
	c.must(err)
	if !slices.ContainsFunc(all, func(s runtime.Status) bool { return s.ID == spec.ID && s.Name == "other" }) {
		c.Errorf("not renamed: %+v", all)
	}
	c.refused(c.Runtime.Rename(c.Ctx(), NewID(), "x"), errdefs.ErrNotFound, api.NotFound)
}
