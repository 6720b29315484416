package orchestrate_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/orchestrate"
	"shoal/control/orchestrate/orchestratetest"
)

func volumeOf(driver, fileSystem string) mount.Mount {
	return mount.Mount{Type: mount.TypeVolume, Source: "data", VolumeOptions: &mount.VolumeOptions{
		DriverConfig: &mount.Driver{Name: driver, Options: map[string]string{"type": fileSystem}}}}
}

var namedVolume = mount.Mount{Type: mount.TypeVolume, Source: "data"}

// taskOnDownNode returns a service with one running task, whose node has just been declared down.
func taskOnDownNode(label string, mounts ...mount.Mount) (*orchestratetest.State, *api.Task) {
	st := orchestratetest.New(1)
	st.S.Spec.TaskTemplate.ContainerSpec.Mounts = mounts
	if label != "" {
		st.S.Spec.Labels = map[string]string{labels.FailoverDelay: label}
	}
	task := st.Task("a", 1, "n1", swarm.TaskStateRunning, time.Hour)
	task.Observed.ImageHasNoVolume = true
	node := st.NodeMap["n1"]
	node.Description.Hostname, node.Status.State, node.DownSince = "db1", swarm.NodeStateDown, st.Now
	return st, task
}

// checkFailover checks that the task keeps its slot for exactly the delay, as a replica and as a task of a job.
func checkFailover(t *testing.T, st *orchestratetest.State, task *api.Task, delay time.Duration) {
	t.Helper()
	due := st.Now.Add(delay)
	check := func(mode string, plan func(time.Time, orchestrate.View, *api.Service, func() string) orchestrate.Plan) {
		if delay > 0 {
			p := plan(due.Add(-time.Millisecond), st, st.S, st.NewID)
			if words := orchestratetest.Words(p); len(words) > 0 || !p.Wake.Equal(due) {
				t.Errorf("%s, before the delay of %s ends: %v, wakes at %s", mode, delay, words, p.Wake)
			}
		}
		if words := orchestratetest.Words(plan(due, st, st.S, st.NewID)); !slices.Contains(words, "stop a") {
			t.Errorf("%s, after the delay of %s: %v", mode, delay, words)
		}
	}
	check("replicated", orchestrate.PlanReplicated)
	if note := orchestrate.FailoverNote(st.Now, st, st.S, task); (note != "") != (delay > 0) ||
		delay > 0 && !strings.Contains(note, "node db1, which is down, until "+due.Format(time.TimeOnly)) {
		t.Errorf("with a delay of %s, the note is %q", delay, note)
	}
	one := uint64(1)
	st.S.Spec.Mode = swarm.ServiceMode{ReplicatedJob: &swarm.ReplicatedJob{MaxConcurrent: &one, TotalCompletions: &one}}
	st.S.StartRun(st.Now, false)
	task.JobIteration = &st.S.JobStatus.JobIteration
	check("job", orchestrate.PlanJob)
}

func TestFailoverDelayFollowsTheData(t *testing.T) {
	bind := mount.Mount{Type: mount.TypeBind, Source: "/srv"}
	readOnly := func(m mount.Mount) mount.Mount { m.ReadOnly = true; return m }
	for name, tt := range map[string]struct {
		mounts []mount.Mount
		label  string
		want   time.Duration
	}{
		"stateless":          {},
		"tmpfs":              {mounts: []mount.Mount{{Type: mount.TypeTmpfs}}},
		"read-only mounts":   {mounts: []mount.Mount{readOnly(namedVolume), readOnly(bind)}},
		"named volume":       {mounts: []mount.Mount{bind, namedVolume}, want: time.Minute},
		"anonymous volume":   {mounts: []mount.Mount{{Type: mount.TypeVolume}}, want: time.Minute},
		"local disk":         {mounts: []mount.Mount{volumeOf("local", "ext4")}, want: time.Minute},
		"bind mount":         {mounts: []mount.Mount{bind}, want: 15 * time.Second},
		"NFS":                {mounts: []mount.Mount{volumeOf("", "nfs")}, want: 15 * time.Second},
		"volume plugin":      {mounts: []mount.Mount{volumeOf("sshfs", "")}, want: 15 * time.Second},
		"cluster volume":     {mounts: []mount.Mount{{Type: mount.TypeCluster}}, want: 15 * time.Second},
		"label adds a delay": {label: " 10m ", want: 10 * time.Minute},
		"label removes it":   {mounts: []mount.Mount{namedVolume}, label: "0"},
	} {
		t.Run(name, func(t *testing.T) {
			st, task := taskOnDownNode(tt.label, tt.mounts...)
			checkFailover(t, st, task, tt.want)
		})
	}
	t.Run("volume declared by the image", func(t *testing.T) {
		st, task := taskOnDownNode("")
		task.Observed.ImageHasNoVolume = false
		checkFailover(t, st, task, 15*time.Second)
	})
}

func TestFailoverDoesNotWaitInVain(t *testing.T) {
	type state = orchestratetest.State
	for name, change := range map[string]func(*state){
		"node drained":       func(st *state) { st.NodeMap["n1"].Spec.Availability = swarm.NodeAvailabilityDrain },
		"node removed":       func(st *state) { delete(st.NodeMap, "n1") },
		"node left":          func(st *state) { st.NodeMap["n1"].Status.Message = api.MessageLeft },
		"task never started": func(st *state) { st.TaskMap["a"].Status.State = swarm.TaskStateAssigned },
	} {
		t.Run(name, func(t *testing.T) {
			st, task := taskOnDownNode("", namedVolume)
			change(st)
			checkFailover(t, st, task, 0)
		})
	}
}
