package dockerapi

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/volume"

	"shoal/control/api"
)

func clusterRequest(name string, change ...func(*volume.CreateRequest)) *volume.CreateRequest {
	r := &volume.CreateRequest{Name: name, Driver: "disks", ClusterVolumeSpec: &volume.ClusterVolumeSpec{
		AccessMode: &volume.AccessMode{MountVolume: &volume.TypeMount{}},
	}}
	for _, f := range change {
		f(r)
	}
	return r
}

// TestClusterVolumesAPI: users see each step of a volume, and its removal is accepted while tasks use it.
func TestClusterVolumesAPI(t *testing.T) {
	c := newManager(t)
	c.addFile(api.KindSecret, swarm.SecretSpec{Annotations: swarm.Annotations{Name: "key"}, Data: []byte("x")})
	made, err := c.api.CreateClusterVolume(t.Context(), clusterRequest("data", func(r *volume.CreateRequest) {
		r.ClusterVolumeSpec.Secrets = []volume.Secret{{Key: "password", Secret: "key"}}
	}))
	if err != nil {
		t.Fatal(err)
	}
	if mode := made.ClusterVolume.Spec.AccessMode; mode.Scope != "single" || mode.Sharing != "none" ||
		made.ClusterVolume.Spec.Availability != "active" || made.Scope != "global" {
		t.Errorf("made %+v", made.ClusterVolume.Spec)
	}
	if _, err := c.api.CreateClusterVolume(t.Context(), clusterRequest("data")); api.KindOf(err) != api.Conflict {
		t.Errorf("a second one of the name: %v", err)
	}
	if status, body := c.do("DELETE", "/secrets/key", nil); status != 400 ||
		!strings.Contains(body, "in use by the cluster volume data") {
		t.Errorf("its secret is removed: %d %s", status, body)
	}
	node := c.addNode("h2", swarm.NodeRoleWorker, swarm.NodeStateReady)
	service := c.create(spec("web"))
	c.addTask(service, node.ID, 1, func(task *api.Task) {
		task.Volumes = []swarm.VolumeAttachment{{ID: made.ClusterVolume.ID, Source: "data", Target: "/data"}}
	})
	if err := c.api.RemoveClusterVolume(t.Context(), "data", false); err != nil {
		t.Fatal(err)
	}
	shown, err := c.api.InspectClusterVolume("data")
	if err != nil {
		t.Fatal(err)
	}
	if text, _ := shown.Status["Removal"].(string); text != "pending until these tasks have ended: web.1 on h2" {
		t.Errorf("the removal is %q", text)
	}
	if all := c.api.ListClusterVolumes(); len(all) != 1 || all[0].ClusterVolume.Spec.Availability != "removing" {
		t.Errorf("listed: %+v", all)
	}
	named := spec("db")
	named.TaskTemplate.ContainerSpec.Mounts = []mount.Mount{{Type: mount.TypeCluster, Source: "data", Target: "/data"}}
	c.create(named)
	shown, _ = c.api.InspectClusterVolume("data")
	if text, _ := shown.Status["Removal"].(string); !strings.HasSuffix(text, "services no longer mount it: db") {
		t.Errorf("the removal is %q", text)
	}
	next := shown.ClusterVolume.Spec
	next.Availability = volume.AvailabilityActive
	path := "/volumes/data?version=" + shown.ClusterVolume.Version.String()
	if status, body := c.do("PUT", path, map[string]any{"Spec": next}); status != 200 {
		t.Errorf("the removal is taken back: %d %s", status, body)
	}
	if shown, _ = c.api.InspectClusterVolume("data"); shown.Status["Removal"] != nil {
		t.Errorf("the removal is still %v", shown.Status["Removal"])
	}
}

// TestUpdateClusterVolume: the availability of a volume can be changed, and nothing else.
func TestUpdateClusterVolume(t *testing.T) {
	c := newManager(t)
	made, err := c.api.CreateClusterVolume(t.Context(), clusterRequest("data"))
	if err != nil {
		t.Fatal(err)
	}
	update := func(change func(*volume.ClusterVolumeSpec)) (int, string) {
		now, err := c.api.InspectClusterVolume("data")
		if err != nil {
			t.Fatal(err)
		}
		next := now.ClusterVolume.Spec
		change(&next)
		return c.do("PUT", "/volumes/"+made.ClusterVolume.ID+"?version="+now.ClusterVolume.Version.String(),
			map[string]any{"Spec": next})
	}
	for _, tt := range []struct {
		change func(*volume.ClusterVolumeSpec)
		status int
		words  string
	}{
		{func(s *volume.ClusterVolumeSpec) { s.Availability = "drain" }, 200, ""},
		{func(s *volume.ClusterVolumeSpec) { s.Availability = "some" }, 400, "invalid cluster volume availability"},
		{func(s *volume.ClusterVolumeSpec) { s.Group = "g" }, 400, "only the availability"},
	} {
		if status, body := update(tt.change); status != tt.status || !strings.Contains(body, tt.words) {
			t.Errorf("got %d %s, want %d %s", status, body, tt.status, tt.words)
		}
	}
	if now, _ := c.api.InspectClusterVolume("data"); now.ClusterVolume.Spec.Availability != "drain" {
		t.Errorf("the availability is %s", now.ClusterVolume.Spec.Availability)
	}
}

func TestRefusedClusterVolumes(t *testing.T) {
	c := newManager(t)
	for words, change := range map[string]func(*volume.CreateRequest){
		"requires a CSI driver":       func(r *volume.CreateRequest) { r.Driver = "local" },
		"invalid cluster volume name": func(r *volume.CreateRequest) { r.Name = "a/b" },
		"not both": func(r *volume.CreateRequest) {
			r.ClusterVolumeSpec.AccessMode.BlockVolume = &volume.TypeBlock{}
		},
		"invalid cluster volume scope": func(r *volume.CreateRequest) { r.ClusterVolumeSpec.AccessMode.Scope = "x" },
		"invalid cluster volume size": func(r *volume.CreateRequest) {
			r.ClusterVolumeSpec.CapacityRange = &volume.CapacityRange{RequiredBytes: 2, LimitBytes: 1}
		},
		"secret none not found": func(r *volume.CreateRequest) {
			r.ClusterVolumeSpec.Secrets = []volume.Secret{{Key: "a", Secret: "none"}}
		},
	} {
		_, err := c.api.CreateClusterVolume(t.Context(), clusterRequest("data", change))
		if err == nil || !strings.Contains(err.Error(), words) {
			t.Errorf("got %v, want %q", err, words)
		}
	}
	c.become(swarm.LocalNodeStateActive, false)
	if _, err := c.api.CreateClusterVolume(t.Context(), clusterRequest("data")); api.KindOf(err) != api.Unavailable {
		t.Errorf("on a worker: %v", err)
	}
}
