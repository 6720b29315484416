package dockerapi

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
)

// complete adds a task of the job's newest run that is complete.
func (c *cluster) complete(serviceID string, slot int) {
	c.Helper()
	s := c.store.View().Service(serviceID)
	c.addTask(serviceID, c.self().ID, slot, func(t *api.Task) {
		t.JobIteration = &swarm.Version{Index: s.JobStatus.JobIteration.Index}
		t.Status.State = swarm.TaskStateComplete
	})
}

func TestDockerCLIWithJobs(t *testing.T) {
	d := newCLI(t, newManager(t))
	d.must("service", "create", "-d", "--no-resolve-image", "--name", "migrate", "--mode", "replicated-job",
		"--replicas", "3", "--max-concurrent", "2", "shoal/whoami")
	id := d.store.View().ServiceByName("migrate").ID
	format := []string{"service", "ls", "--format", "{{.Mode}} {{.Replicas}}"}
	d.prints("replicated job 0/2 (0/3 completed)", format...)
	d.complete(id, 1)
	d.complete(id, 2)
	d.prints("replicated job 0/2 (2/3 completed)", format...)
	d.prints("migrate.1 Complete\nmigrate.2 Complete", "service", "ps", "migrate", "--format",
		"{{.Name}} {{.DesiredState}}")
	d.prints("", "service", "ps", "-q", "migrate", "-f", "desired-state=running")

	// Another run, by an update and by scale.
	d.must("service", "update", "-d", "--force", "--no-resolve-image", "migrate")
	d.prints("replicated job 0/2 (0/3 completed)", format...)
	d.must("service", "scale", "-d", "migrate=1")
	d.prints("2", "service", "inspect", "migrate", "-f", "{{.JobStatus.JobIteration.Index}}")
	d.complete(id, 1)
	d.prints("migrate scaled to 0", "service", "scale", "-d", "migrate=0")
	d.must("service", "rm", "migrate")

	// The CLI waits for a run that is over, and says why it failed.
	d.must("service", "create", "-d", "--no-resolve-image", "--name", "fails", "--mode", "global-job", "shoal/whoami")
	s := d.store.View().ServiceByName("fails").Copy()
	s.EndRun(epoch, 0, api.RunFailed, "exit 1")
	d.commit(api.Update(s))
	d.prints("paused the job failed: exit 1", "service", "inspect", "fails", "-f",
		"{{.UpdateStatus.State}} {{.UpdateStatus.Message}}")
}

// TestDockerCLIWithSchedule: the CLI waits for no run that nobody has asked for.
func TestDockerCLIWithSchedule(t *testing.T) {
	needCLI(t)
	// The clock of a bubble stands still while it talks to a client outside.
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(epoch))
		d := newCLI(t, newManager(t))
		d.upgrade()
		d.must("service", "create", "--no-resolve-image", "--name", "backup", "--mode", "replicated-job", "-l",
			"shoal.schedule=0 3 * * *", "-l", "shoal.schedule.timezone=Asia/Tokyo", "shoal/whoami")
		run := func() *api.Service { return d.store.View().ServiceByName("backup") }
		if got := run().Job.Runs; len(got) > 0 {
			t.Fatalf("it runs already: %+v", got)
		}
		d.prints("next run 2026-01-03 03:00 JST", "service", "inspect", "backup", "-f", "{{.UpdateStatus.Message}}")
		d.must("service", "update", "--no-resolve-image", "--label-add", "shoal.schedule=@monthly", "backup")
		out := d.must("service", "inspect", "--pretty", "backup")
		if !strings.Contains(out, "next run 2026-02-01 00:00 JST") {
			t.Errorf("inspect --pretty: %s", out)
		}

		d.must("service", "update", "-d", "--no-resolve-image", "--force", "backup")
		d.prints("updating", "service", "inspect", "backup", "-f", "{{.UpdateStatus.State}}")
		s := run().Copy()
		s.EndRun(epoch, s.JobStatus.JobIteration.Index, api.RunComplete, "")
		s.SkipRun(epoch.Add(time.Hour), "busy")
		d.commit(api.Update(s))
		d.prints("completed next run 2026-02-01 00:00 JST; 2026-01-02 13:04:05 JST skipped (busy); "+
			"2026-01-02 12:04:05 JST complete", "service", "inspect", "backup", "-f",
			"{{.UpdateStatus.State}} {{.UpdateStatus.Message}}")
		d.must("service", "update", "--no-resolve-image", "--label-add", "shoal.schedule.overlap=allow", "backup")
		if n := len(run().Job.Runs); n != 2 {
			t.Errorf("an update without --force has begun a run: %d runs", n)
		}
	})
}

func TestJobRefusals(t *testing.T) {
	c := newManager(t)
	job := func(s *swarm.ServiceSpec) { s.Mode.GlobalJob = &swarm.GlobalJob{} }
	row := func(name, text string, changes ...func(*swarm.ServiceSpec)) refusal {
		return refusal{name, "POST", "/services/create", spec("x", changes...), 400, text}
	}
	c.refuses([]refusal{
		row("update config", "Jobs may not have an update config: remove update_config and rollback_config. Updating "+
			"a job stops its tasks and runs it again", job,
			func(s *swarm.ServiceSpec) { s.UpdateConfig = &swarm.UpdateConfig{} }),
		row("no job", "label shoal.schedule: only jobs can have a schedule: use --mode replicated-job or global-job "+
			"(deploy.mode in a stack file)", labelled(map[string]string{labels.Schedule: "@daily"})),
		row("no schedule", "label shoal.schedule.overlap: the label shoal.schedule is also required", job,
			labelled(map[string]string{labels.ScheduleOverlap: "skip"})),
	})
}

func TestDependsOn(t *testing.T) {
	c := newManager(t)
	dependsOn := func(names, stack string) func(*swarm.ServiceSpec) {
		set := map[string]string{labels.DependsOn: names}
		if stack != "" {
			set["com.docker.stack.namespace"] = stack
		}
		return labelled(set)
	}
	if code, body := c.do("POST", "/services/create", spec("web", dependsOn("db", ""))); code != 503 {
		t.Errorf("with managers that do not know the label: %d %s", code, body)
	}
	c.upgrade()

	web := c.create(spec("s_web", dependsOn("db", "s")))
	c.create(spec("s_db", dependsOn("s_cache", "s")))
	c.create(spec("db", dependsOn("s_web", "")))
	c.refuses([]refusal{
		{"itself", "POST", "/services/create", spec("x", dependsOn("x", "")), 400,
			"label shoal.depends-on: circular dependency: x waits for x"},
		{"through others", "POST", "/services/create", spec("s_cache", dependsOn("web", "s")), 400,
			"label shoal.depends-on: circular dependency: s_cache waits for s_web waits for s_db waits for s_cache"},
	})

	held := c.addTask(web, c.self().ID, 1, func(t *api.Task) {
		t.DesiredState, t.Status.State = swarm.TaskStateReady, swarm.TaskStateReady
	})
	var shown swarm.Task
	c.get("/tasks/"+held.ID, &shown)
	if want := "waiting for db (no running task yet)"; shown.Status.Err != want {
		t.Errorf("the task says %q, want %q", shown.Status.Err, want)
	}
	c.addTask(c.store.View().ServiceByName("s_db").ID, c.self().ID, 1)
	shown = swarm.Task{}
	c.get("/tasks/"+held.ID, &shown)
	if shown.Status.Err != "" {
		t.Errorf("the task still says %q", shown.Status.Err)
	}
}
