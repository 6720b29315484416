package overview

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
)

// backedUp is a world in which the volume "data" on h1 has a standby copy on h2.
type backedUp struct{ *world }

func (w backedUp) BindingsByService(string) []*api.VolumeBinding {
	return []*api.VolumeBinding{{Volume: "data", NodeID: w.h1.ID}}
}

func (w backedUp) Standbys(string) []*api.VolumeStandby {
	return []*api.VolumeStandby{{From: w.h1.ID, To: w.h2.ID}}
}

func TestBackupGaps(t *testing.T) {
	binds := []mount.Mount{{Type: mount.TypeBind, Source: "/srv/files"}}
	for want, change := range map[string]func(w *world, job *api.Service){
		"": func(w *world, _ *api.Service) {
			w.web.Spec.TaskTemplate.ContainerSpec.Mounts, w.web.Spec.Labels[labels.Standby] = binds, labels.Off
		},
		"/srv/files of web": func(w *world, _ *api.Service) { w.web.Spec.TaskTemplate.ContainerSpec.Mounts = binds },
		"nfs of web, the anonymous volume at /a of web;": func(w *world, _ *api.Service) {
			nfs := &mount.VolumeOptions{DriverConfig: &mount.Driver{Options: map[string]string{"type": "nfs"}}}
			w.web.Spec.Labels[labels.Exclude] = "/b"
			w.web.Spec.TaskTemplate.ContainerSpec.Mounts = []mount.Mount{{Type: mount.TypeVolume, Target: "/a"},
				{Type: mount.TypeVolume, Target: "/b"}, {Type: mount.TypeVolume, Source: "nfs", VolumeOptions: nfs}}
		},
		"cluster's keys": func(_ *world, job *api.Service) { job.Spec.TaskTemplate.ContainerSpec = nil },
		"data (the node": func(w *world, _ *api.Service) { w.h2.Spec.Availability = swarm.NodeAvailabilityDrain },
		"no manager":     func(w *world, _ *api.Service) { w.h1.Spec.Availability = swarm.NodeAvailabilityDrain },
		"h2 missed the last run": func(_ *world, job *api.Service) {
			job.Job.Runs = []api.JobRun{{StartedAt: ago(9), EndedAt: ago(5), Result: api.RunComplete}}
		},
	} {
		w, job := newWorld(), &api.Service{}
		w.h1.Spec.Role, w.h2.Spec.Role, w.others = swarm.NodeRoleManager, swarm.NodeRoleWorker, []*api.Service{w.web}
		job.Spec.Mode.GlobalJob, job.Spec.Labels = &swarm.GlobalJob{}, map[string]string{labels.Backup: labels.On}
		job.Spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Secrets: []*swarm.SecretReference{
			{SecretID: "key", File: &swarm.SecretReferenceFileTarget{Name: BackupKeyPath}},
		}}
		change(w, job)
		got := ""
		for _, p := range OfService(now, backedUp{w}, job, nil).Problems {
			got += p.Title + ": " + p.Reason + ";"
		}
		if !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
