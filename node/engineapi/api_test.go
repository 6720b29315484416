package engineapi

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/image"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/system"
	"go.uber.org/goleak"

	"shoal/control/api"
	"shoal/control/dockerapi/wire"
	"shoal/node/agent"
	"shoal/node/containers"
	"shoal/node/plugins"
	"shoal/node/runtime"
	"shoal/node/runtime/fake"
	"shoal/node/settings"
	"shoal/node/volume"
	"shoal/test/framework/stall"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// host is a node's API over HTTP, with a fake runtime.
type host struct {
	// duringStart is called in the middle of a container's start, unless it is nil.
	duringStart func()
	t           *testing.T
	api         *API
	runtime     *fake.Runtime
	// containers is the runtime as the API has it.
	containers *agent.Containers
	url        string
	dir        string
	events     *Events
	tasks      tasks
	// settings must not change while a request is under way.
	settings settings.Reloadable
}

// tasks are the tasks of a node by id.
type tasks map[string]*api.Task

func (t tasks) Task(id string) *api.Task { return t[id] }

func (t tasks) Status(id string) (swarm.TaskStatus, bool) {
	if t[id] == nil {
		return swarm.TaskStatus{}, false
	}
	return t[id].Status, true
}

func (tasks) Health(string) *container.Health { return nil }

// watched are tasks of which an agent takes care: it sees their containers end.
type watched struct {
	tasks
	runtime *agent.Containers
}

func (w watched) Stop(ctx context.Context, id, signal string, grace time.Duration) error {
	all, err := w.runtime.List(ctx)
	for _, c := range all {
		if c.Labels[runtime.LabelTask] == id {
			return w.runtime.Stop(ctx, c.ID, signal, grace)
		}
	}
	return err
}

func (w watched) Status(id string) (swarm.TaskStatus, bool) {
	status, known := w.tasks.Status(id)
	all, err := w.runtime.List(context.Background())
	if err == nil && slices.ContainsFunc(all, func(c runtime.Status) bool {
		return c.Labels[runtime.LabelTask] == id && c.State == runtime.Exited
	}) {
		status.State = swarm.TaskStateFailed
	}
	return status, known
}

// boundVolume is the name of a volume to which a service is bound.
const boundVolume = "bound-to-a-service"

func newHost(t *testing.T) *host {
	h := &host{t: t, dir: t.TempDir(), events: NewEvents()}
	h.runtime = fake.New(fake.Config{
		Images: []string{"web:1", "web:2", "db:1"}, Registry: []string{"far:1"}, Plugins: testPlugins,
		Run: func(c runtime.Container) fake.Process {
			return fake.Process{Output: c.Args, Echoes: c.OpenStdin, Exec: program}
		},
	})
	h.containers = agent.NewContainers(h.runtime, h.events.EmitContainer)
	volumes, err := volume.Open(volume.Config{
		Dir: filepath.Join(h.dir, "volumes"), Kernel: &volume.Machine{}, Logger: slog.New(slog.DiscardHandler),
		Emit:        h.events.EmitVolume,
		Restriction: func(name string) volume.Restriction { return volume.Restriction{Bound: name == boundVolume} },
	})
	if err != nil {
		t.Fatal(err)
	}
	installed, err := plugins.Open(plugins.Config{
		Dir: filepath.Join(h.dir, "plugins"), SocketDir: filepath.Join(h.dir, "sockets"), Runtime: h.runtime,
		Kernel: &volume.Machine{}, Volumes: volumes.VolumesOf, Emit: h.events.EmitPlugin,
		Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(installed.Close)
	h.api = New(Config{
		Volumes: volumes, ClusterVolumes: shared{}, Plugins: installed,
		Runtime:  h.containers,
		Swarm:    func() swarm.Info { return swarm.Info{LocalNodeState: swarm.LocalNodeStateActive} },
		Hostname: "host1", Version: "1.2", StateDir: h.dir, Events: h.events,
		Settings: func() settings.Reloadable { return h.settings },
		Tasks:    func() containers.Tasks { return watched{h.tasks, h.containers} },
	})
	rt := wire.NewRouter(slog.New(slog.NewTextHandler(io.Discard, nil)))
	h.api.Mount(rt)
	server := httptest.NewServer(rt)
	t.Cleanup(server.Close)
	t.Cleanup(http.DefaultClient.CloseIdleConnections)
	h.url = server.URL
	return h
}

// container creates a container and starts it.
func (h *host) container(id, name string, labels map[string]string, output ...string) {
	h.t.Helper()
	h.create(id, name, labels, output...)
	if _, err := h.runtime.Start(h.t.Context(), id); err != nil {
		h.t.Fatal(err)
	}
}

func (h *host) create(id, name string, labels map[string]string, output ...string) {
	h.t.Helper()
	spec := runtime.Container{
		ID: id, Name: name, Image: "web:1", Labels: labels, Args: output, LogPath: filepath.Join(h.dir, id+".log"),
	}
	if err := h.runtime.Create(h.t.Context(), spec); err != nil {
		h.t.Fatal(err)
	}
}

// call sends a request and decodes the answer into v, unless v is nil. It returns the status and, for an error, its
// message.
func (h *host) call(method, path string, v any) (int, string) {
	h.t.Helper()
	req, err := http.NewRequestWithContext(h.t.Context(), method, h.url+path, nil)
	if err != nil {
		h.t.Fatal(err)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		h.t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		h.t.Fatal(err)
	}
	if resp.StatusCode >= 400 {
		var refusal struct{ Message string }
		if err := json.Unmarshal(body, &refusal); err != nil {
			h.t.Fatalf("%s %s: %s: %v", method, path, body, err)
		}
		return resp.StatusCode, refusal.Message
	}
	if v != nil {
		if err := json.Unmarshal(body, v); err != nil {
			h.t.Fatalf("%s %s: %s: %v", method, path, body, err)
		}
	}
	return resp.StatusCode, ""
}

func filter(pairs ...string) string {
	f := map[string]map[string]bool{}
	for i := 0; i < len(pairs); i += 2 {
		f[pairs[i]] = map[string]bool{pairs[i+1]: true}
	}
	raw, err := json.Marshal(f)
	if err != nil {
		panic(err)
	}
	return "filters=" + url.QueryEscape(string(raw))
}

func TestPing(t *testing.T) {
	h := newHost(t)
	for _, method := range []string{http.MethodGet, http.MethodHead} {
		req, err := http.NewRequestWithContext(t.Context(), method, h.url+"/_ping", nil)
		if err != nil {
			t.Fatal(err)
		}
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		if resp.Header.Get("Swarm") != "active/worker" || resp.Header.Get("Api-Version") == "" ||
			resp.Header.Get("Ostype") != "linux" {
			t.Errorf("%s: headers are %v", method, resp.Header)
		}
	}
}

func TestVersionAndInfo(t *testing.T) {
	h := newHost(t)
	h.container(strings.Repeat("a", 64), "one", nil)
	var v system.VersionResponse
	h.call("GET", "/version", &v)
	if v.Version != "1.2" || v.APIVersion != wire.Max.String() || len(v.Components) != 2 ||
		v.Components[1].Name != "fake" {
		t.Errorf("version is %+v", v)
	}
	var i system.Info
	h.call("GET", "/v1.44/info", &i)
	if i.Name != "host1" || i.Containers != 1 || i.ContainersRunning != 1 || i.Images != 3 || i.NCPU == 0 ||
		i.MemTotal == 0 ||
		i.Swarm.LocalNodeState != swarm.LocalNodeStateActive {
		t.Errorf("info is %+v", i)
	}
}

func TestListContainers(t *testing.T) {
	h := newHost(t)
	one, two, three := strings.Repeat("a", 64), strings.Repeat("ab", 32), strings.Repeat("c", 64)
	h.container(one, "web.1.t1", map[string]string{"com.docker.swarm.task.id": "t1", "tier": "front"})
	h.container(two, "web.2.t2", nil)
	h.container(three, "old", nil)
	if err := h.runtime.Exit(three, 3); err != nil {
		t.Fatal(err)
	}
	tests := map[string][]string{
		"":                                  {"/web.1.t1", "/web.2.t2"},
		"?all=1":                            {"/old", "/web.1.t1", "/web.2.t2"},
		"?" + filter("name", "web.2"):       {"/web.2.t2"},
		"?" + filter("id", "aaa"):           {"/web.1.t1"},
		"?" + filter("label", "tier"):       {"/web.1.t1"},
		"?" + filter("label", "tier=back"):  {},
		"?" + filter("is-task", "true"):     {"/web.1.t1"},
		"?" + filter("is-task", "false"):    {"/web.2.t2"},
		"?" + filter("status", "exited"):    {"/old"},
		"?" + filter("exited", "3"):         {"/old"},
		"?" + filter("exited", "0"):         {},
		"?" + filter("ancestor", "web:1"):   {"/web.1.t1", "/web.2.t2"},
		"?" + filter("ancestor", "db:1"):    {},
		"?" + filter("ancestor", "Bad One"): {},
		// Names are regular expressions, with and without the slash. A bad one can only be a whole name.
		"?" + filter("name", "^/web.1"):       {"/web.1.t1"},
		"?" + filter("name", "^web.[12].t2$"): {"/web.2.t2"},
		"?" + filter("name", "^web$"):         {},
		"?" + filter("name", "(web"):          {},
	}
	for query, want := range tests {
		var list []container.Summary
		h.call("GET", "/containers/json"+query, &list)
		got := []string{}
		for _, c := range list {
			got = append(got, c.Names[0])
		}
		slices.Sort(got)
		if !slices.Equal(got, want) {
			t.Errorf("%s lists %q, want %q", query, got, want)
		}
	}
	h.tasks = tasks{"t1": {}}
	h.tasks["t1"].Status.PortStatus.Ports = []swarm.PortConfig{
		{Protocol: network.TCP, TargetPort: 80, PublishedPort: 32768, PublishMode: swarm.PortConfigPublishModeHost}}
	var list []container.Summary
	h.call("GET", "/containers/json?"+filter("is-task", "true"), &list)
	want := container.PortSummary{IP: netip.IPv4Unspecified(), PrivatePort: 80, PublicPort: 32768, Type: "tcp"}
	if len(list) != 1 || !slices.Equal(list[0].Ports, []container.PortSummary{want}) {
		t.Errorf("ports of the host: %+v", list)
	}
	if h.call("GET", "/containers/json?limit=2", &list); len(list) != 2 {
		t.Errorf("limit gives %d", len(list))
	}
	if status, words := h.call("GET", "/containers/json?"+filter("color", "red"), nil); status != 400 ||
		words != "invalid filter 'color'" {
		t.Errorf("%d %s", status, words)
	}
}

func TestPhrases(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, now := New(Config{Tasks: func() containers.Tasks { return nil }}), time.Now()
		for _, tt := range []struct {
			status runtime.Status
			want   string
		}{
			{runtime.Status{State: runtime.Created}, "Created"},
			{runtime.Status{State: runtime.Running, StartedAt: now}, "Up Less than a second"},
			{runtime.Status{State: runtime.Running, StartedAt: now.Add(-90 * time.Second)}, "Up About a minute"},
			{runtime.Status{State: runtime.Exited, ExitCode: 2, FinishedAt: now.Add(-30 * time.Second)},
				"Exited (2) 30 seconds ago"},
			{runtime.Status{State: runtime.Running, StartedAt: now.Add(-47 * time.Hour)}, "Up 47 hours"},
			{runtime.Status{State: runtime.Running, StartedAt: now.Add(-48 * time.Hour)}, "Up 2 days"},
		} {
			if got := a.statusText(tt.status); got != tt.want {
				t.Errorf("got %q, want %q", got, tt.want)
			}
		}
	})
}

func TestOneContainer(t *testing.T) {
	h := newHost(t)
	id := strings.Repeat("a", 64)
	h.container(id, "web.1.t1", nil)
	h.container(strings.Repeat("ab", 32), "other", nil)
	for _, ref := range []string{id, "aaa", "web.1.t1"} {
		var c container.InspectResponse
		h.call("GET", "/containers/"+url.PathEscape(ref)+"/json", &c)
		if c.ID != id || c.Name != "/web.1.t1" || c.State == nil || !c.State.Running || c.State.Pid == 0 {
			t.Errorf("%s is %+v", ref, c)
		}
	}
	tests := []struct {
		method, path, words string
		status              int
	}{
		{"GET", "/containers/nobody/json", "No such container: nobody", 404},
		{"GET", "/containers/nobody/logs?stdout=1", "No such container: nobody", 404},
		{"POST", "/containers/nobody/kill", "No such container: nobody", 404},
		{"GET", "/containers/a/json", "container a is ambiguous (2 matches found)", 400},
		{"POST", "/containers/aaa/kill?signal=NONE", "invalid signal: NONE: use a name such as SIGTERM, or a number " +
			"from 1 to 64", 400},
		{"POST", "/containers/aaa/stop?t=soon", `t="soon" is not a number`, 400},
		{"GET", "/containers/aaa/logs", "Bad parameters: you must choose at least one stream", 400},
		{"GET", "/containers/aaa/logs?stdout=1&since=soon", `invalid value since="soon": use a Unix timestamp`, 400},
		{"POST", "/containers/aaa/stop?t=-1", "", 204},
		{"POST", "/containers/aaa/stop", "", 304},
		{"POST", "/containers/aaa/kill", "cannot kill container: aaa: container " + id + " is not running", 409},
		{"POST", "/containers/other/kill", "", 204},
	}
	for _, tt := range tests {
		if status, words := h.call(tt.method, tt.path, nil); status != tt.status || words != tt.words {
			t.Errorf("%s %s: %d %q, want %d %q", tt.method, tt.path, status, words, tt.status, tt.words)
		}
	}
}

func TestImages(t *testing.T) {
	h := newHost(t)
	if status, words := h.call("POST", "/images/web:1/tag?repo=shop/web&tag=9", nil); status != 201 {
		t.Fatal(status, words)
	}
	list := func(query string) (out []string) {
		var images []image.Summary
		h.call("GET", "/images/json"+query, &images)
		for _, i := range images {
			out = append(out, strings.Join(i.RepoTags, " "))
		}
		slices.Sort(out)
		return out
	}
	for query, want := range map[string][]string{
		"":                                 {"db:1", "web:1 shop/web:9", "web:2"},
		"?" + filter("reference", "web:*"): {"web:1", "web:2"},
		"?" + filter("dangling", "true"):   nil,
		"?" + filter("dangling", "false"):  {"db:1", "web:1 shop/web:9", "web:2"},
		"?" + filter("since", "web:1"):     {"db:1", "web:2"},
		"?" + filter("before", "db:1"):     {"web:1 shop/web:9", "web:2"},
		"?" + filter("until", "1h"):        nil,
	} {
		if got := list(query); !slices.Equal(got, want) {
			t.Errorf("%s lists %q, want %q", query, got, want)
		}
	}
	var i image.InspectResponse
	h.call("GET", "/images/web:1/json?manifests=1", &i)
	if len(i.Manifests) != 1 {
		t.Errorf("the image consists of %+v", i.Manifests)
	}
	if status, words := h.call("DELETE", "/images/"+i.ID, nil); status != 409 ||
		!strings.Contains(words, "(must be forced) - image is referenced in multiple repositories") {
		t.Errorf("an image with names in two repositories is removed: %d %s", status, words)
	}
	if len(i.RepoTags) != 2 || len(i.RepoDigests) != 2 || !strings.HasPrefix(i.ID, "sha256:") || i.Config == nil {
		t.Errorf("image is %+v", i)
	}
	tests := []struct {
		method, path, words string
		status              int
	}{
		{"GET", "/images/none:1/json", "No such image: none:1", 404},
		{"DELETE", "/images/none:1", "No such image: none:1", 404},
		{"POST", "/images/create?fromImage=far", "pulling all tags of an image is not supported by this version: " +
			"remove --all-tags, and pull each tag", 501},
		{"POST", "/images/load", "load images: manifest.json: unexpected end of JSON input", 400},
		{"POST", "/images/create?fromSrc=-", "import: read the archive: EOF", 400},
		{"GET", "/distribution/web:1/json", "pull access denied for web, repository does not exist or may require " +
			"'docker login': denied: requested access to the resource is denied", 404},
		{"GET", "/distribution/far:1/json", "", 200},
		{"POST", "/images/create?fromImage=far&tag=1", "", 200},
		{"DELETE", "/images/far:1", "", 200},
		{"DELETE", "/images/" + i.ID + "?force=1", "", 200},
	}
	for _, tt := range tests {
		if status, words := h.call(tt.method, tt.path, nil); status != tt.status || words != tt.words {
			t.Errorf("%s %s: %d %q, want %d %q", tt.method, tt.path, status, words, tt.status, tt.words)
		}
	}
	if status, words := h.call("POST", "/images/create?fromImage=near&tag=1", nil); status != 404 ||
		!strings.Contains(words, "pull access denied for near") {
		t.Errorf("pull says %d %q", status, words)
	}
}

// eventStream reads the answer of a request for events.
func (h *host) eventStream(query string) *json.Decoder {
	h.t.Helper()
	ctx, cancel := stall.WithTimeout(h.t.Context(), 30*time.Second)
	h.t.Cleanup(cancel)
	req, err := http.NewRequestWithContext(ctx, "GET", h.url+"/events"+query, nil)
	if err != nil {
		h.t.Fatal(err)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		h.t.Fatal(err)
	}
	h.t.Cleanup(func() { resp.Body.Close() })
	return json.NewDecoder(resp.Body)
}

// TestEvents: a client gets the events of the node and of the cluster from the moment on when its answer begins.
func TestEvents(t *testing.T) {
	h := newHost(t)
	stream := h.eventStream("")
	h.events.Add(events.Message{Type: "service", Action: "create", Actor: events.Actor{ID: "s1"}, Scope: "swarm"})
	h.events.EmitContainer("start", "c1", map[string]string{"name": "web"})
	var m events.Message
	if err := stream.Decode(&m); err != nil || m.Type != "service" || m.Scope != "swarm" {
		t.Fatalf("%+v %v", m, err)
	}
	if err := stream.Decode(&m); err != nil || m.Type != "container" || m.Scope != "local" ||
		time.Since(time.Unix(m.Time, 0)) > time.Minute {
		t.Fatalf("%+v %v", m, err)
	}
}

// TestPastEvents: with ?since= a client gets what has happened before, up to ?until= if that is given.
func TestPastEvents(t *testing.T) {
	h := newHost(t)
	for second := range int64(5) {
		h.events.Add(events.Message{Scope: localScope, Type: "container", Action: "start", Time: 100 + second,
			TimeNano: (100 + second) * 1e9, Actor: events.Actor{ID: fmt.Sprint("c", second)}})
	}
	stream := h.eventStream("?since=101&until=103")
	for _, want := range []string{"c1", "c2", "c3"} {
		var m events.Message
		if err := stream.Decode(&m); err != nil || m.Actor.ID != want {
			t.Fatalf("%+v %v, not %s", m, err, want)
		}
	}
	if err := stream.Decode(new(events.Message)); !errors.Is(err, io.EOF) {
		t.Errorf("after the last event: %v", err)
	}
	for range 3 * pastEvents {
		h.events.EmitContainer("start", "new", nil)
	}
	if past, _, stop := h.events.listen(time.Unix(1, 0)); len(past) < pastEvents || len(past) > 2*pastEvents ||
		past[0].Actor.ID != "new" {
		t.Errorf("%d events are kept, the oldest of %s", len(past), past[0].Actor.ID)
	} else {
		stop()
	}
}

func TestEventsUntil(t *testing.T) {
	h := newHost(t)
	if status, words := h.call("GET", "/events?until=1", nil); status != 200 {
		t.Errorf("%d %s", status, words)
	}
	if status, words := h.call("GET", "/events?until=later", nil); status != 400 ||
		words != `invalid value until="later": use a Unix timestamp` {
		t.Errorf("%d %s", status, words)
	}
}

func TestSlowListenersLoseEvents(t *testing.T) {
	e := NewEvents()
	_, ch, stop := e.listen(time.Time{})
	for range eventBuffer + 10 {
		e.EmitContainer(events.ActionStart, "c1", nil) // never blocks
	}
	if len(ch) != eventBuffer {
		t.Errorf("kept %d", len(ch))
	}
	stop()
	if len(e.listeners) != 0 {
		t.Error("a listener that left is still listed")
	}
}

// TestNetworkMode: a container has the network mode of its task, or "default".
func TestNetworkMode(t *testing.T) {
	h := newHost(t)
	onHost := &api.Task{}
	onHost.NetworksAttachments = []swarm.NetworkAttachment{{Network: api.PredefinedNetwork(api.NetworkHost).Network}}
	h.tasks = tasks{"t1": onHost}
	h.container("c1", "agent.n1.t1", map[string]string{"com.docker.swarm.task.id": "t1"})
	h.container("c2", "web.1.t2", map[string]string{"com.docker.swarm.task.id": "t2"})
	h.container("c3", "other", nil)
	for id, want := range map[string]container.NetworkMode{"c1": "host", "c2": "default", "c3": "default"} {
		var c container.InspectResponse
		if code, text := h.call(http.MethodGet, "/containers/"+id+"/json", &c); code != http.StatusOK ||
			c.HostConfig.NetworkMode != want {
			t.Errorf("%s: %d %s, mode %q", id, code, text, c.HostConfig.NetworkMode)
		}
	}
}
