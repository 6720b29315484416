package apiauth

import (
	"bufio"
	"encoding/json"
	"io"
	"net/http"
	"reflect"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	volumetypes "github.com/moby/moby/api/types/volume"

	"shoal/control/api"
	"shoal/control/api/routes"
	"shoal/control/dockerapi/wire"
)

const password = "hunter2"

func cifsOptions() map[string]string {
	return map[string]string{"type": "cifs", "device": "//nas/share", "o": "username=u,password=" + password}
}

func withCredentials(s *swarm.ServiceSpec, c *swarm.ContainerSpec) {
	for target, driver := range map[string]*mount.Driver{
		"/cifs": {Options: cifsOptions()}, "/plugin": {Name: "rclone", Options: map[string]string{"remote": password}},
	} {
		c.Mounts = append(c.Mounts, mount.Mount{Type: mount.TypeVolume, Source: "shop_" + target[1:], Target: target,
			VolumeOptions: &mount.VolumeOptions{DriverConfig: driver}})
	}
	s.TaskTemplate.LogDriver = &swarm.Driver{Name: "splunk", Options: map[string]string{
		"splunk-token": password, "splunk-url": "https://u:" + password + "@splunk.example:8088",
	}}
}

// mountNodeResponses adds the routes of a node, with Docker's types.
func mountNodeResponses(rt *wire.Router) (paths []string) {
	spec := service("shop", "web", withCredentials).TaskTemplate
	secret := map[string]string{"chap": password}
	volumes := []volumetypes.Volume{
		{Driver: "local", Options: cifsOptions()},
		{Driver: "rclone", Options: secret, Status: map[string]any{"mounts": []string{password}}},
		{Driver: "csi", Options: secret, ClusterVolume: &volumetypes.ClusterVolume{
			Info:          &volumetypes.Info{VolumeContext: secret},
			PublishStatus: []*volumetypes.PublishStatus{{PublishContext: secret}},
			Spec: volumetypes.ClusterVolumeSpec{AccessMode: &volumetypes.AccessMode{
				MountVolume: &volumetypes.TypeMount{MountFlags: []string{"pass=" + password}},
			}},
		}},
	}
	inspect := container.InspectResponse{
		State: &container.State{Error: "mount //nas/share: data: secret=" + password + ": permission denied"},
		HostConfig: &container.HostConfig{
			Mounts: spec.ContainerSpec.Mounts, LogConfig: container.LogConfig{Config: spec.LogDriver.Options},
		},
	}
	for route, response := range map[*routes.Route]any{
		routes.VolumeInspect: volumes[0], routes.NodeVolumeList: volumetypes.ListResponse{Volumes: volumes},
		routes.DiskUsage: volumetypes.DiskUsage{Items: volumes}, routes.NodeContainerInspect: inspect,
	} {
		rt.Handle(route, func(w http.ResponseWriter, _ *http.Request, _ map[string]string) error {
			return wire.WriteJSON(w, http.StatusOK, response)
		})
		paths = append(paths, strings.NewReplacer("{", "", "}", "", "...", "").Replace(route.Pattern))
	}
	return paths
}

func TestOnlyAdminsSeeCredentials(t *testing.T) {
	m := newManager(t)
	nodePaths := mountNodeResponses(m.gate.Routes)
	m.root.ok("POST /services/create", service("shop", "web", withCredentials))
	id := m.run("shop_web", 1).ID
	task := m.store.View().Task(id).Copy()
	task.Status.Err = "failed to mount local volume: data: password2=" + password
	m.check(m.Propose(t.Context(), []api.Op{api.Update(task)}))
	m.root.ok(m.update("shop_web"), service("shop", "web")) // the credentials are now in PreviousSpec
	paths := []string{"/services", "/services/shop_web", "/v1.30/services/shop_web", "/tasks", "/tasks/" + task.ID}

	admin, reader := m.user("ada", api.RoleAdmin), m.user("rita", api.RoleReader)
	for user, paths := range map[*client][]string{
		&reader: append(nodePaths, paths...), new(m.user("dora", api.RoleDeployer, "shop")): paths,
	} {
		for _, path := range paths {
			if body := admin.ok("GET "+path, nil); !strings.Contains(body, password) {
				t.Errorf("%s hides the password from an admin: %s", path, body)
			}
			body := user.ok("GET "+path, nil)
			if strings.Contains(body, password) || !strings.Contains(body, "username=u") || !json.Valid([]byte(body)) {
				t.Errorf("%s: %s", path, body)
			}
		}
	}
	for _, path := range []string{"/nodes", "/networks", "/configs"} {
		var want, got any
		m.check(json.Unmarshal([]byte(admin.ok("GET "+path, nil)), &want))
		m.check(json.Unmarshal([]byte(reader.ok("GET "+path, nil)), &got))
		if !reflect.DeepEqual(got, want) {
			t.Errorf("%s has no credentials, but a reader receives %v instead of %v", path, got, want)
		}
	}
}

func TestMaskedSpecNeverReplacesCredentials(t *testing.T) {
	m := newManager(t)
	m.root.ok("POST /services/create", service("shop", "web", withCredentials))
	want := m.store.View().ServiceByName("shop_web").Spec.TaskTemplate
	var shown swarm.Service
	m.check(json.Unmarshal([]byte(m.user("rita", api.RoleReader).ok("GET /services/shop_web", nil)), &shown))

	shown.Spec.Labels["tier"] = "front"
	m.root.ok(m.update("shop_web"), shown.Spec)
	if got := m.store.View().ServiceByName("shop_web").Spec.TaskTemplate; !reflect.DeepEqual(got, want) {
		t.Errorf("the update stored %+v, want %+v", got, want)
	}
	m.user("dora", api.RoleDeployer, "shop").refused(forbidden, "require an admin", m.update("shop_web"), shown.Spec)

	const rejected = "replace it with the real value"
	shown.Spec.Name = "shop_copy"
	m.root.refused(http.StatusBadRequest, rejected, "POST /services/create", shown.Spec)
	shown.Spec.Name = "shop_web"
	shown.Spec.TaskTemplate.ContainerSpec.Mounts[0].VolumeOptions.DriverConfig.Options["device"] = "//other/share"
	m.root.refused(http.StatusBadRequest, rejected, m.update("shop_web"), shown.Spec)
}

func TestMaskedStreamsAreNotDelayed(t *testing.T) {
	m := newManager(t)
	received := make(chan struct{})
	m.gate.Routes.Handle(routes.ContainerStats,
		func(w http.ResponseWriter, r *http.Request, _ map[string]string) error {
			w.Header().Set("Content-Type", "application/json")
			if _, err := io.WriteString(w, `{"limit":18446744073709551615}`+"\n"+`{"lim`); err != nil {
				return err
			}
			err := http.NewResponseController(w).Flush()
			select {
			case <-received:
			case <-r.Context().Done():
			}
			return err
		})
	resp := m.user("rita", api.RoleReader).send("GET /containers/x/stats", nil)
	defer resp.Body.Close()
	body := bufio.NewReader(resp.Body)
	if line, err := body.ReadString('\n'); line != `{"limit":18446744073709551615}`+"\n" {
		t.Errorf("the first message is %q: %v", line, err)
	}
	close(received)
	if rest, err := io.ReadAll(body); err == nil {
		t.Errorf("a truncated stream ended normally with %q", rest)
	}
}
