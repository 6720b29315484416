package containers

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/container"

	"shoal/control/api"
	"shoal/control/api/validate"
)

func (w *world) wantFailure(tasks Tasks, want api.FailureState) (f api.ContainerFailure) {
	w.t.Helper()
	report := w.store.Failures(time.Now(), tasks)
	if len(report.List) > 0 {
		f = report.List[0]
	}
	if err := validate.Reported("report", report); f.State != want || err != nil {
		w.t.Fatalf("got %+v (%v), want the state %q", report, err, want)
	}
	return f
}

// crash makes a container exit, and waits until its restart policy has acted.
func (w *world) crash(id string, times int) {
	w.t.Helper()
	for range times {
		if err := w.runtime.Exit(id, 3); err != nil {
			w.t.Fatal(err)
		}
		time.Sleep(5 * time.Second) // on the clock of synctest
	}
}

func (w *world) startWithPolicy(policy container.RestartPolicy) string {
	r := w.request("db")
	r.Host.RestartPolicy = policy
	id := w.create(r)
	w.start(id)
	return id
}

func TestCrashLoopIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		id := w.startWithPolicy(container.RestartPolicy{Name: container.RestartPolicyAlways})
		w.crash(id, 2)
		w.wantFailure(nil, "")
		w.crash(id, 1)
		if f := w.wantFailure(nil, api.FailureCrashLoop); f.ExitCode != 3 || f.Name != "db" || f.ID != id {
			t.Errorf("got %+v", f)
		}
		time.Sleep(time.Minute)
		w.wantFailure(nil, "")

		w.mu.Lock()
		w.fails = "\x1b[31m" + strings.Repeat("no such volume ", 2000)
		w.mu.Unlock()
		w.crash(id, 1)
		if f := w.wantFailure(nil, api.FailureCrashLoop); !strings.Contains(f.Message, "no such volume") {
			t.Errorf("got %+v", f)
		}
		if err := w.store.KeepStopped(id); err != nil {
			t.Fatal(err)
		}
		w.wantFailure(nil, "")
	})
}

func TestExhaustedRetriesAreReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		id := w.startWithPolicy(container.RestartPolicy{Name: container.RestartPolicyOnFailure, MaximumRetryCount: 2})
		w.crash(id, 3)
		w.wantFailure(nil, api.FailureExited)
		w.store.Close()
		w.open()
		w.wantFailure(nil, api.FailureExited)
		w.start(id)
		w.wantFailure(nil, "")
	})
}

// checkedTasks has the same health for every task.
type checkedTasks struct {
	Tasks
	status container.HealthStatus
	output string
}

func (c checkedTasks) Health(string) *container.Health {
	result := &container.HealthcheckResult{End: time.Now(), ExitCode: 1, Output: c.output}
	return &container.Health{Status: c.status, FailingStreak: 3, Log: []*container.HealthcheckResult{result}}
}

func TestUnhealthyReportIsStable(t *testing.T) {
	w := newWorld(t)
	w.startWithPolicy(container.RestartPolicy{})
	first := w.wantFailure(checkedTasks{status: container.Unhealthy, output: "\x00refused at 1"}, api.FailureUnhealthy)
	next := w.wantFailure(checkedTasks{status: container.Unhealthy, output: "refused at 2"}, api.FailureUnhealthy)
	if first != next || !strings.Contains(first.Message, "refused at 1") {
		t.Errorf("got %+v, then %+v", first, next)
	}
	w.wantFailure(checkedTasks{status: container.Healthy}, "")
}
