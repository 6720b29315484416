package engineapi

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api/apitest"
	"shoal/node/runtime"
)

// change is a change of a request for a container.
type change struct {
	name  string
	apply func(*container.CreateRequest)
}

// someChanges returns one change for each field of a request, and those that only certain values show.
func someChanges(t *testing.T) (all []change) {
	for _, path := range apitest.Fields(reflect.TypeFor[container.CreateRequest](), "") {
		if strings.HasPrefix(path, "NetworkingConfig") || strings.HasPrefix(path, "HostConfig.Mounts") {
			continue // fields of these depend on each other: they are below
		}
		all = append(all, change{path, func(r *container.CreateRequest) {
			apitest.Set(t, reflect.ValueOf(r), path, values[path])
		}})
	}
	host := func(name string, apply func(*container.HostConfig)) {
		all = append(all, change{name, func(r *container.CreateRequest) { apply(r.HostConfig) }})
	}
	host("cgroupns host", func(h *container.HostConfig) { h.CgroupnsMode = container.CgroupnsModeHost })
	host("cgroupns private", func(h *container.HostConfig) { h.CgroupnsMode = container.CgroupnsModePrivate })
	host("network by id", func(h *container.HostConfig) { h.NetworkMode = openID })
	host("memory", func(h *container.HostConfig) { h.Memory, h.MemorySwap = 1<<26, 1<<27 })
	host("no swap", func(h *container.HostConfig) { h.Memory, h.MemorySwap = 1<<26, 1<<26 })
	host("tmpfs at /dev/shm", func(h *container.HostConfig) { h.Tmpfs = map[string]string{"/dev/shm": "size=1g"} })
	host("security options", func(h *container.HostConfig) {
		h.SecurityOpt = []string{"no-new-privileges", "seccomp=unconfined", "apparmor=unconfined"}
	})
	host("binds", func(h *container.HostConfig) { h.Binds = []string{"data:/data:ro", "/:/host:ro,rslave"} })
	host("mounts", func(h *container.HostConfig) {
		h.Mounts = []mount.Mount{
			{Type: mount.TypeVolume, Source: "store", Target: "/store",
				VolumeOptions: &mount.VolumeOptions{NoCopy: true}},
			{Type: mount.TypeTmpfs, Target: "/t", TmpfsOptions: &mount.TmpfsOptions{SizeBytes: 1 << 20}},
		}
	})
	host("log driver", func(h *container.HostConfig) {
		h.LogConfig = container.LogConfig{Type: "local", Config: map[string]string{"max-size": "1m"}}
	})
	return append(all,
		change{"no entry point", func(r *container.CreateRequest) {
			r.Entrypoint, r.Cmd = []string{""}, []string{"a", "b"}
		}},
		change{"entry point", func(r *container.CreateRequest) { r.Entrypoint, r.Cmd = []string{"/p"}, []string{"a"} }},
		change{"aliases", func(r *container.CreateRequest) {
			r.NetworkingConfig = &network.NetworkingConfig{EndpointsConfig: map[string]*network.EndpointSettings{
				string(r.HostConfig.NetworkMode): {Aliases: []string{"shop"}}}}
		}},
	)
}

// again returns the request that programs make of what inspect shows of a container.
func again(c container.InspectResponse) container.CreateRequest {
	return container.CreateRequest{Config: c.Config, HostConfig: c.HostConfig,
		NetworkingConfig: &network.NetworkingConfig{EndpointsConfig: c.NetworkSettings.Networks}}
}

// inspect returns what a client of an API version is shown of a container.
func (h *host) inspect(version, ref string) (c container.InspectResponse) {
	h.t.Helper()
	if code, text := h.call(http.MethodGet, version+"/containers/"+ref+"/json", &c); code != http.StatusOK {
		h.t.Fatalf("inspect %s: %d %s", ref, code, text)
	}
	return c
}

// lasting is what a container and its successor have in common, as JSON. The aliases that clients before API 1.45 see,
// which follow from the id and the host name, are not in it.
func lasting(t *testing.T, c container.InspectResponse) string {
	networks := map[string][]string{}
	for name, e := range c.NetworkSettings.Networks {
		networks[name] = slices.DeleteFunc(slices.Clone(e.Aliases),
			func(alias string) bool { return alias == c.Config.Hostname || strings.HasPrefix(c.ID, alias) })
	}
	raw, err := json.MarshalIndent([]any{c.Name, c.Path, c.Args, c.Config, c.HostConfig, networks}, "", " ")
	if err != nil {
		t.Fatal(err)
	}
	return string(raw)
}

func firstDifference(old, now string) string {
	was, is := strings.Split(old, "\n"), strings.Split(now, "\n")
	for i := range was {
		if i >= len(is) || was[i] != is[i] {
			return fmt.Sprintf("was %s, is %s", was[i:min(i+3, len(was))], is[min(i, len(is)):min(i+3, len(is))])
		}
	}
	return "is longer"
}

// recreate replaces a container as Watchtower does. It returns what inspect shows of both.
func (h *host) recreate(version, name string) (old, now string) {
	h.t.Helper()
	before := h.inspect(version, name)
	for _, e := range before.NetworkSettings.Networks {
		e.Aliases = slices.DeleteFunc(e.Aliases, func(alias string) bool { return strings.HasPrefix(before.ID, alias) })
	}
	if code, text := h.call(http.MethodDelete, "/containers/"+before.ID+"?force=1", nil); code != http.StatusNoContent {
		h.t.Fatalf("remove: %d %s", code, text)
	}
	code, text := h.post(version+"/containers/create?name="+before.Name, again(before))
	if code != http.StatusCreated {
		return lasting(h.t, before), text
	}
	for name, e := range before.NetworkSettings.Networks { // this is how it also gives the aliases
		if !container.NetworkMode(name).IsUserDefined() {
			continue
		}
		h.posted("/networks/"+name+"/disconnect", network.DisconnectRequest{Container: before.Name, Force: true})
		h.posted("/networks/"+name+"/connect", network.ConnectRequest{Container: before.Name, EndpointConfig: e})
	}
	return lasting(h.t, before), lasting(h.t, h.inspect(version, name))
}

func (h *host) posted(path string, body any) {
	h.t.Helper()
	if code, text := h.post(path, body); code >= http.StatusBadRequest {
		h.t.Errorf("%s: %d %s", path, code, text)
	}
}

// TestRecreate: whatever a client may ask for, create accepts what inspect then shows, and that is the same container
// again. Each field is tried alone, and then many together.
func TestRecreate(t *testing.T) {
	h := withContainers(t)
	h.runtime.AddImage("web:1", "80/tcp")
	versions := []string{"/v1.24", "/v1.43", "/v1.44", "/v1.51", "/v1.52", ""}
	random := rand.New(rand.NewPCG(1, 2)) //nolint:gosec // the same ones each time
	try := func(picked []change) bool {
		request := asked(func(*container.CreateRequest) {})
		var names []string
		for _, c := range picked {
			c.apply(&request)
			names = append(names, c.name)
		}
		if code, _ := h.post("/containers/create?name=box", request); code != http.StatusCreated {
			return false
		}
		if random.IntN(2) == 0 {
			h.posted("/containers/box/start", nil)
		}
		version := versions[random.IntN(len(versions))]
		if old, now := h.recreate(version, "box"); old != now {
			t.Errorf("with %q, API %s: %s", names, version, firstDifference(old, now))
		}
		h.call(http.MethodDelete, "/containers/box?force=1&v=1", nil)
		return true
	}
	var accepted []change
	for _, c := range someChanges(t) {
		if try([]change{c}) {
			accepted = append(accepted, c)
		}
	}
	together := 0
	for range 40 {
		random.Shuffle(len(accepted), func(i, j int) { accepted[i], accepted[j] = accepted[j], accepted[i] })
		if try(accepted[:2+random.IntN(6)]) {
			together++
		}
	}
	if len(accepted) < 40 || together < 20 {
		t.Errorf("only %d fields and %d sets of them were accepted at first", len(accepted), together)
	}
	t.Logf("%d fields alone, %d sets of them", len(accepted), together)
}

// TestCopyOfTask: a container may be made of what inspect shows of a service's task, under another name. Under the
// task's own one nobody would ever update it, and the service has replaced the task already.
func TestCopyOfTask(t *testing.T) {
	h := withContainers(t)
	serviceContainer(h)
	task := h.tasks["t1"]
	task.NetworksAttachments[0].Network.ID, task.NetworksAttachments[0].Network.Spec.Name = openID, "open"
	mesh := swarm.NetworkAttachment{Network: swarm.Network{ID: "mesh"}}
	mesh.Network.Spec.Name, mesh.Network.Spec.Ingress = "ingress", true
	task.NetworksAttachments = append(task.NetworksAttachments, mesh)
	task.Spec.ContainerSpec.Mounts[0].Source = "data-{{.Task.Slot}}"
	c := h.inspect("", "shop.1.t1")
	code, text := h.post("/containers/create?name="+c.Name, again(c))
	if code != http.StatusConflict || !strings.Contains(text, "docker service update --force --image shop:1 shop") {
		t.Errorf("under its own name: %d %s", code, text)
	}
	code, text = h.post("/containers/create?name=copy", again(c))
	if code != http.StatusCreated {
		t.Fatalf("under another name: %d %s", code, text)
	}
	copied := h.inspect("", "copy")
	if labels := copied.Config.Labels; labels[runtime.LabelTask] != "" || labels["route"] != "shop" {
		t.Errorf("labels %v", labels)
	}
	copied.Name, copied.Config.Labels = c.Name, c.Config.Labels
	copied.HostConfig.NetworkMode = c.HostConfig.NetworkMode
	delete(c.NetworkSettings.Networks, "ingress")
	if old, now := lasting(t, c), lasting(t, copied); old != now {
		t.Error(firstDifference(old, now))
	}
}

// TestHardwareAddress: inspect shows one that follows from the IP address. Nobody can choose another one.
func TestHardwareAddress(t *testing.T) {
	h := withContainers(t)
	h.made("box", func(*container.CreateRequest) {})
	h.posted("/containers/box/start", nil)
	request := again(h.inspect("", "box"))
	request.NetworkingConfig.EndpointsConfig["open"].MacAddress[5]++
	code, text := h.post("/v1.44/containers/create?name=other", request)
	if code != http.StatusBadRequest || !strings.Contains(text, "remove --mac-address") {
		t.Errorf("another one: %d %s", code, text)
	}
	if code, text := h.post("/v1.43/containers/create?name=other", request); code != http.StatusCreated {
		t.Errorf("from a client that cannot choose it: %d %s", code, text)
	}
}

// TestRenameAsShown: inspect shows names with a slash, and Portainer renames with it.
func TestRenameAsShown(t *testing.T) {
	h := withContainers(t)
	h.made("box", func(*container.CreateRequest) {})
	h.posted("/containers/box/rename?name="+h.inspect("", "box").Name+"-old", nil)
	if c := h.inspect("", "box-old"); c.Name != "/box-old" {
		t.Errorf("it is called %s", c.Name)
	}
}
