package overview

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

func crashesOf(exits ...Exit) (c Crashes) {
	for i, e := range exits {
		e.At = time.Unix(int64(i+1), 0)
		c = c.With(e)
	}
	return c
}

func problemsOfContainers(containers ...Container) []Problem {
	n := &api.Node{}
	n.Description.Hostname, n.ContainerFailures = "h2", ReportFailures(containers)
	return OfNode(time.Now(), n, nil).Problems
}

func TestContainerProblems(t *testing.T) {
	failed, oom := Exit{Code: 3, Ran: time.Second}, Exit{Code: 137, OOMKilled: true, Ran: time.Minute}
	slow, quick, periodic := Exit{Code: 3, Ran: time.Minute}, Exit{Ran: time.Second}, Exit{Ran: time.Minute}
	noStart := Exit{Code: -1, StartError: "port 80 is in use"}
	loop := crashesOf(failed, failed, failed)
	const crashing = "error: Container db on h2 keeps crashing: "
	for name, row := range map[string]struct {
		c    Container
		want string
	}{
		"running":      {Container{Active: true, Uptime: time.Second}, ""},
		"finished":     {Container{Crashes: crashesOf(quick)}, ""},
		"failed once":  {Container{Crashes: crashesOf(failed)}, ""},
		"failed twice": {Container{Crashes: crashesOf(failed, failed), Active: true}, ""},
		"loop":         {Container{Crashes: loop, Active: true}, crashing + "the process exited with status 3"},
		"loop, running": {
			Container{Crashes: loop, Active: true, Uptime: 29 * time.Second}, crashing},
		"recovered": {Container{Crashes: loop, Active: true, Uptime: 30 * time.Second}, ""},
		"slow loop": {
			Container{Crashes: crashesOf(slow, slow, slow), Active: true, Uptime: 90 * time.Second}, crashing},
		"rare crashes": {
			Container{Crashes: crashesOf(failed, failed, Exit{Code: 3, Ran: time.Hour}), Active: true}, ""},
		"loop with status 0": {Container{Crashes: crashesOf(quick, quick, quick), Active: true}, crashing},
		"periodic":           {Container{Crashes: crashesOf(periodic, periodic, periodic), Active: true}, ""},
		"cannot start": {
			Container{Crashes: crashesOf(noStart, noStart, noStart), Active: true}, crashing + "port 80 is in use"},
		"stopped in a loop": {Container{Crashes: loop, Stopped: true, RetriesExhausted: true}, ""},
		"no retries left": {
			Container{Crashes: loop, RetriesExhausted: true}, "error: Container db on h2 has failed"},
		"last retry succeeded": {Container{Crashes: crashesOf(failed, failed, quick), RetriesExhausted: true}, ""},
		"out of memory": {Container{Crashes: crashesOf(oom)},
			"error: Container db on h2 has failed and is not restarted: the process ran out of memory"},
		"only a child ran out of memory": {Container{Crashes: crashesOf(Exit{OOMKilled: true})}, ""},
		"out of memory, restarted": {
			Container{Crashes: crashesOf(oom), Active: true}, "notice: Container db on h2 ran out of memory"},
		"unhealthy": {Container{Active: true, UnhealthySince: time.Unix(1, 0), HealthOutput: "refused"},
			"error: Container db on h2 is unhealthy: the health check fails: refused"},
	} {
		row.c.ID, row.c.Name = "id", "db"
		got := ""
		for _, p := range problemsOfContainers(row.c) {
			got += fmt.Sprintf("%s: %s: %s", p.Severity, p.Title, p.Reason)
		}
		if !strings.HasPrefix(got, row.want) || row.want == "" && got != "" {
			t.Errorf("%s: got %q, want %q", name, got, row.want)
		}
	}
}

// Managers write each change of a report to the Raft log.
func TestCrashLoopDoesNotChangeTheReport(t *testing.T) {
	e := Exit{Code: 3, Ran: time.Second}
	before := Container{Crashes: crashesOf(e, e, e), Active: true}
	after := Container{Crashes: crashesOf(e, e, e, e, e), Active: true, Uptime: time.Second}
	if before.Failure() != after.Failure() {
		t.Errorf("the report changed from %+v to %+v", before.Failure(), after.Failure())
	}
}

func TestContainerReportIsBounded(t *testing.T) {
	var all []Container
	for i := range 100 {
		all = append(all, Container{ID: fmt.Sprint(i), UnhealthySince: time.Unix(1, 0)})
	}
	problems := problemsOfContainers(all...)
	if len(problems) != failuresMax+1 || !strings.Contains(problems[failuresMax].Reason, "20 of 100") {
		t.Errorf("got %+v", problems)
	}
}

func TestEarlierReleaseIsNotChecked(t *testing.T) {
	for version, want := range map[int]int{api.ContainerFailureVersion - 1: 1, api.ContainerFailureVersion: 0} {
		n := &api.Node{}
		n.Description = api.WithVersion(swarm.NodeDescription{Engine: swarm.EngineDescription{EngineVersion: "1"}},
			version)
		if got := OfNode(time.Now(), n, nil).Problems; len(got) != want {
			t.Errorf("version %d: got %+v", version, got)
		}
	}
}
