package metrics

import (
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/api/problem"
	"shoal/control/overview"
	"shoal/control/store"
)

func testService(name string) *api.Service {
	s := &api.Service{}
	s.ID, s.Spec.Name = name, name
	return s
}

func testCronJob() *api.Service {
	s := testService("backup")
	s.Spec.Mode.GlobalJob, s.Spec.Labels = &swarm.GlobalJob{}, map[string]string{labels.Schedule: "0 * * * *"}
	s.Job.Runs = []api.JobRun{
		{EndedAt: time.Unix(3700, 0), Result: api.RunComplete}, {EndedAt: time.Unix(7300, 0), Result: api.RunFailed},
	}
	return s
}

func testOverview() overview.Overview {
	down := overview.Problem{Code: problem.NodeDown, Severity: problem.Error}
	return overview.Overview{Problems: []overview.Problem{down, down}, Services: []overview.ServiceRow{
		{ID: "web", Name: "web", Desired: 3, Running: 2}, {ID: "backup", Name: "backup"}, {ID: "new", Name: "new"},
	}}
}

func TestOnlyUnplannedExitsAreRestarts(t *testing.T) {
	const running, failed, complete = swarm.TaskStateRunning, swarm.TaskStateFailed, swarm.TaskStateComplete
	for name, c := range map[string]struct {
		desired, from, to swarm.TaskState
		job               *swarm.Version
		want              uint64
	}{
		"crash":           {running, running, failed, nil, 1},
		"exit 0":          {running, running, complete, nil, 1},
		"rejected":        {swarm.TaskStateReady, swarm.TaskStatePreparing, swarm.TaskStateRejected, nil, 1},
		"already counted": {running, failed, failed, nil, 0},
		"update":          {swarm.TaskStateShutdown, running, failed, nil, 0},
		"completed job":   {running, running, complete, &swarm.Version{}, 0},
	} {
		m, old := New("v1", "nft", sources), api.Task{}
		old.ServiceID, old.DesiredState, old.Status.State, old.JobIteration = "web", c.desired, c.from, c.job
		next := old
		next.Status.State = c.to
		m.Committed(store.Batch{View: managerState(), Changes: []store.Change{{Old: &old, New: &next}}})
		if got := m.restartsOf("web"); got != c.want {
			t.Errorf("%s: %d restarts, want %d", name, got, c.want)
		}
		m.Committed(store.Batch{Changes: []store.Change{{Old: testService("web")}}})
		if len(m.restarts) > 0 {
			t.Errorf("%s: the counter outlasts its service", name)
		}
	}
}

func TestAlertsUseExportedMetrics(t *testing.T) {
	rules, err := os.ReadFile("../../packaging/prometheus/alerts.yml")
	if err != nil {
		t.Fatal(err)
	}
	text := scrape(t, New("v1", "nft", sources))
	for _, name := range regexp.MustCompile(`shoal_\w+`).FindAllString(string(rules), -1) {
		if !strings.Contains(text, "# TYPE "+name+" ") {
			t.Errorf("an alert uses the unknown metric %s", name)
		}
	}
}
