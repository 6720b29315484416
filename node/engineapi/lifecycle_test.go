package engineapi

import (
	"archive/tar"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/node/runtime"
	"shoal/node/runtime/fake"
	"shoal/test/framework/need"
)

// taskOf adds a running container of a service's task to the host.
func (h *host) taskOf(service, id string, condition swarm.RestartPolicyCondition) {
	h.t.Helper()
	h.prepared(service, id, condition)
	if _, err := h.runtime.Start(h.t.Context(), id); err != nil {
		h.t.Fatal(err)
	}
}

// prepared adds a created container of a service's task to the host.
func (h *host) prepared(service, id string, condition swarm.RestartPolicyCondition) {
	h.t.Helper()
	h.create(id, service+".1."+id, map[string]string{runtime.LabelTask: id, runtime.LabelServiceName: service})
	t := &api.Task{}
	t.ID, t.Status.State = id, swarm.TaskStateRunning
	t.Spec.RestartPolicy = &swarm.RestartPolicy{Condition: condition}
	if h.tasks == nil {
		h.tasks = tasks{}
	}
	h.tasks[id] = t
}

// TestControlOfTasks: what contradicts the service is refused with the way out. The rest is done.
func TestControlOfTasks(t *testing.T) {
	h := withContainers(t)
	h.taskOf("web", "aaaa", swarm.RestartPolicyConditionAny)
	h.taskOf("job", "bbbb", swarm.RestartPolicyConditionNone)
	for _, c := range []struct {
		method, path string
		body         any
		code         int
		text         string
	}{
		{http.MethodPost, "/containers/web.1/rename?name=x", nil, http.StatusConflict, "docker service create --name"},
		{http.MethodPost, "/containers/web.1/update", container.UpdateConfig{}, http.StatusConflict,
			"docker service update"},
		{http.MethodPost, "/containers/job.1/restart", nil, http.StatusConflict, "docker service update --force job"},
		{http.MethodDelete, "/containers/web.1", nil, http.StatusConflict, "stop the container before removing"},
		{http.MethodPost, "/containers/web.1/pause", nil, http.StatusNoContent, ""},
		{http.MethodPost, "/containers/web.1/pause", nil, http.StatusConflict, "is already paused"},
		{http.MethodPost, "/containers/web.1/unpause", nil, http.StatusNoContent, ""},
		{http.MethodPost, "/containers/web.1/restart", nil, http.StatusNoContent, ""},
		{http.MethodPost, "/containers/aaaa/restart", nil, http.StatusConflict, "docker service update --force web"},
		{http.MethodPost, "/containers/aaaa/start", nil, http.StatusConflict, "docker service update --force web"},
	} {
		var code int
		var text string
		if c.method == http.MethodPost {
			code, text = h.post(c.path, c.body)
		} else {
			code, text = h.call(c.method, c.path, nil)
		}
		if code != c.code || !strings.Contains(text, c.text) {
			t.Errorf("%s %s: %d %s", c.method, c.path, code, text)
		}
	}
	for _, id := range []string{"aaaa", "bbbb"} {
		if code, text := h.call(http.MethodDelete, "/containers/"+id+"?force=1", nil); code != http.StatusNoContent {
			t.Errorf("removed by force: %d %s", code, text)
		}
	}
	if left, err := h.runtime.List(t.Context()); err != nil || len(left) != 0 {
		t.Errorf("left %+v, %v", left, err)
	}
}

func TestStats(t *testing.T) {
	h := withContainers(t)
	h.container("aaaa", "web.1.x", nil)
	h.made("box", func(*container.CreateRequest) {})
	var got container.StatsResponse
	h.call(http.MethodGet, "/containers/aaaa/stats?stream=0", &got)
	if got.Name != "/web.1.x" || got.MemoryStats.Limit == 0 || got.CPUStats.OnlineCPUs == 0 ||
		got.CPUStats.SystemUsage <= got.PreCPUStats.SystemUsage || got.PreCPUStats.SystemUsage == 0 {
		t.Errorf("%+v", got)
	}
	for _, ref := range []string{"aaaa?one-shot=1&stream=0", "box?stream=0"} {
		id, query, _ := strings.Cut(ref, "?")
		got = container.StatsResponse{}
		if code, text := h.call(http.MethodGet, "/containers/"+id+"/stats?"+query, &got); code != http.StatusOK ||
			got.ID == "" || !got.PreRead.IsZero() {
			t.Errorf("%s: %d %s %+v", ref, code, text, got)
		}
	}
	if code, _ := h.call(http.MethodGet, "/containers/aaaa/stats?one-shot=1", nil); code != http.StatusBadRequest {
		t.Errorf("a stream with one reading: %d", code)
	}
}

func TestProcessesOf(t *testing.T) {
	text := "UID  PID CMD\nroot   7 sleep  9\nroot   - -\nroot  70 other\nroot   - -\n"
	got, err := processesOf(text, []int{7})
	if err != nil || len(got.Processes) != 2 || !slices.Equal(got.Processes[0], []string{"root", "7", "sleep 9"}) {
		t.Errorf("%+v %v", got, err)
	}
	if _, err := processesOf("UID CMD\nroot x\n", nil); api.KindOf(err) != api.Invalid {
		t.Errorf("without process ids: %v", err)
	}
}

func TestArchive(t *testing.T) {
	need.Root(t)
	h := withContainers(t)
	h.made("box", func(*container.CreateRequest) {})
	var packed bytes.Buffer
	w := tar.NewWriter(&packed)
	text := "good morning"
	if err := w.WriteHeader(&tar.Header{Name: "hello", Size: int64(len(text)), Mode: 0o644}); err != nil {
		t.Fatal(err)
	}
	if _, err := w.Write([]byte(text)); err != nil {
		t.Fatal(err)
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	put, err := http.NewRequestWithContext(t.Context(), http.MethodPut, h.url+"/containers/box/archive?path=/", &packed)
	if err != nil {
		t.Fatal(err)
	}
	res, err := http.DefaultClient.Do(put)
	if err != nil || res.StatusCode != http.StatusOK {
		t.Fatalf("put: %+v %v", res, err)
	}
	res.Body.Close()
	res, err = http.Get(h.url + "/containers/box/archive?path=" + url.QueryEscape("/hello"))
	if err != nil || res.StatusCode != http.StatusOK || res.Header.Get(pathStatHeader) == "" {
		t.Fatalf("get: %+v %v", res, err)
	}
	defer res.Body.Close()
	r := tar.NewReader(res.Body)
	head, err := r.Next()
	if err != nil {
		t.Fatal(err)
	}
	if got, err := io.ReadAll(r); err != nil || string(got) != text || head.Name != "hello" {
		t.Errorf("%s %q %v", head.Name, got, err)
	}
	var changes []container.FilesystemChange
	h.call(http.MethodGet, "/containers/box/changes", &changes)
	if !slices.Equal(changes, []container.FilesystemChange{{Kind: container.ChangeAdd, Path: "/hello"}}) {
		t.Errorf("changes %+v", changes)
	}
	if code, text := h.call(http.MethodGet, "/containers/box/archive?path=/nope", nil); code != http.StatusNotFound ||
		!strings.Contains(text, "Could not find the file /nope in container") {
		t.Errorf("a missing file: %d %s", code, text)
	}
	code, answer := h.post("/containers/prune", nil)
	var report container.PruneReport
	if err := json.Unmarshal([]byte(answer), &report); err != nil || code != http.StatusOK ||
		len(report.ContainersDeleted) != 1 || report.SpaceReclaimed != uint64(len(text)) {
		t.Errorf("prune: %d %s", code, answer)
	}
}

// stuck is a runtime that cannot remove one of its containers.
type stuck struct {
	*fake.Runtime
	id string
}

func (r stuck) Remove(ctx context.Context, id string) error {
	if id == r.id {
		return errors.New("device or resource busy")
	}
	return r.Runtime.Remove(ctx, id)
}

// TestPruneFails: docker container prune says which container stays and why, and removes the others. Those without a
// record go too.
func TestPruneFails(t *testing.T) {
	h := withContainers(t)
	stays := h.made("box", func(*container.CreateRequest) {})
	for _, id := range []string{"aaaa", "bbbb"} {
		h.create(id, id, nil)
	}
	h.containers.Runtime = stuck{h.runtime, stays}
	code, answer := h.post("/containers/prune", nil)
	if code != http.StatusInternalServerError || !strings.Contains(answer, "container box: device or resource busy") {
		t.Errorf("%d %s", code, answer)
	}
	if all, err := h.runtime.List(t.Context()); err != nil || len(all) != 1 || all[0].ID != stays {
		t.Errorf("left: %+v %v", all, err)
	}
	h.containers.Runtime = h.runtime
	if code, answer := h.call(http.MethodDelete, "/containers/box?force=1", nil); code != http.StatusNoContent {
		t.Errorf("removed with force: %d %s", code, answer)
	}
}

// TestWaitForTask: the conditions of docker wait hold for the container of a task too, which runs only once.
func TestWaitForTask(t *testing.T) {
	h := newHost(t)
	h.taskOf("web", "aaaa", swarm.RestartPolicyConditionAny)
	waits := map[string]chan string{"not-running": nil, "next-exit": nil, "removed": nil}
	for condition := range waits {
		answers := make(chan string, 1)
		waits[condition] = answers
		res, err := http.Post(h.url+"/containers/aaaa/wait?condition="+condition, "", nil)
		if err != nil {
			t.Fatal(err)
		}
		go func() {
			defer res.Body.Close()
			answer, err := io.ReadAll(res.Body)
			if err != nil {
				answer = []byte(err.Error())
			}
			answers <- string(answer)
		}()
	}
	if err := h.runtime.Exit("aaaa", 7); err != nil {
		t.Fatal(err)
	}
	for _, condition := range []string{"not-running", "next-exit", "removed"} {
		if condition == "removed" {
			if err := h.containers.Remove(t.Context(), "aaaa"); err != nil {
				t.Fatal(err)
			}
		}
		if answer := <-waits[condition]; !strings.Contains(answer, `"StatusCode":7`) {
			t.Errorf("%s: %s", condition, answer)
		}
	}
}

// TestAttachToTask: a client gets the output of a task's terminal as it is.
func TestAttachToTask(t *testing.T) {
	h := newHost(t)
	spec := runtime.Container{ID: "aaaa", Name: "web.1.x", Image: "web:1", Args: []string{"hello"}, TTY: true}
	if err := h.runtime.Create(t.Context(), spec); err != nil {
		t.Fatal(err)
	}
	s, res := h.attach("aaaa", "stream=1&stdout=1")
	if res.Header.Get("Content-Type") != "application/vnd.docker.raw-stream" {
		t.Errorf("answer %s %v", res.Status, res.Header)
	}
	if _, err := h.runtime.Start(t.Context(), "aaaa"); err != nil {
		t.Fatal(err)
	}
	if text, err := s.in.ReadString('\n'); err != nil || text != "hello\n" {
		t.Errorf("heard %q %v", text, err)
	}
	if err := h.runtime.Remove(t.Context(), "aaaa"); err != nil {
		t.Fatal(err)
	}
}
