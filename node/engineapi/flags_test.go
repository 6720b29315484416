package engineapi

import (
	"math"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/node/containers"
)

// TestStopSignal: docker stop and docker restart send the signal that the user names, to a paused container too.
func TestStopSignal(t *testing.T) {
	h := withContainers(t)
	for i, change := range []string{"", "/pause"} {
		id := strings.Repeat(string('a'+rune(i)), 64)
		h.container(id, "one"+id[:2], nil)
		if change != "" {
			h.post("/containers/"+id+change, nil)
		}
		if code, text := h.post("/containers/"+id+"/stop?signal=SIGNOSUCH", nil); code != http.StatusBadRequest {
			t.Errorf("an unknown signal: %d %s", code, text)
		}
		if code, text := h.post("/containers/"+id+"/stop?signal=USR1", nil); code != http.StatusNoContent {
			t.Errorf("stop: %d %s", code, text)
		}
		if c, err := h.runtime.Get(t.Context(), id); err != nil || c.ExitCode != 128+10 {
			t.Errorf("after SIGUSR1 the exit code is %d, %v", c.ExitCode, err)
		}
	}
	h.taskOf("web", "cccc", swarm.RestartPolicyConditionAny)
	if code, text := h.post("/containers/web.1/restart?signal=USR2&t=5", nil); code != http.StatusNoContent {
		t.Errorf("restart: %d %s", code, text)
	}
	if c, err := h.runtime.Get(t.Context(), "cccc"); err != nil || c.ExitCode != 128+12 {
		t.Errorf("after SIGUSR2 the exit code is %d, %v", c.ExitCode, err)
	}
}

// TestMisspeltFilters: they would hide all containers.
func TestMisspeltFilters(t *testing.T) {
	h := newHost(t)
	for _, value := range []string{"status=runing", "health=well", "exited=x", "is-task=maybe", "expose=x"} {
		key, text, _ := strings.Cut(value, "=")
		if code, words := h.call(http.MethodGet, "/containers/json?"+filter(key, text), nil); code != 400 ||
			!strings.Contains(words, "invalid filter '"+key) {
			t.Errorf("%s: %d %s", value, code, words)
		}
	}
}

// TestStandaloneDetails: what docker ps and docker inspect tell only if they are asked for it.
func TestStandaloneDetails(t *testing.T) {
	h := withContainers(t)
	h.made("box", func(r *container.CreateRequest) {
		r.ExposedPorts = network.PortSet{network.MustParsePort("81/udp"): {}}
	})
	h.post("/containers/box/start", nil)
	var list []container.Summary
	h.call(http.MethodGet, "/containers/json?size=1", &list)
	if len(list) != 1 || list[0].SizeRootFs == 0 || !slices.ContainsFunc(list[0].Ports,
		func(p container.PortSummary) bool { return p.PrivatePort == 81 && p.Type == "udp" }) {
		t.Errorf("listed %+v", list)
	}
	for query, want := range map[string]bool{"": false, "?size=1": true} {
		var c container.InspectResponse
		h.call(http.MethodGet, "/containers/box/json"+query, &c)
		if (c.SizeRw != nil && c.SizeRootFs != nil && *c.SizeRootFs > 0) != want {
			t.Errorf("inspected with %q: %v %v", query, c.SizeRw, c.SizeRootFs)
		}
	}
}

// TestParametersOfContainers: what clients send beside the body is done or refused as well.
func TestParametersOfContainers(t *testing.T) {
	h := withContainers(t)
	other := "/containers/create?name=x&platform=linux%2Fs390x"
	if code, text := h.post(other, asked(func(*container.CreateRequest) {})); code != http.StatusNotFound ||
		!strings.Contains(text, "does not match the specified platform (linux/s390x)") {
		t.Errorf("another platform: %d %s", code, text)
	}
	h.made("box", func(*container.CreateRequest) {})
	for _, flag := range []string{"checkpoint", "checkpoint-dir"} {
		if code, text := h.post("/containers/box/start?"+flag+"=c1", nil); code != http.StatusNotImplemented ||
			!strings.Contains(text, "remove --checkpoint") {
			t.Errorf("%s: %d %s", flag, code, text)
		}
	}
}

// TestOldClients: what only old clients can ask for is refused too, although Docker's types no longer have it.
func TestOldClients(t *testing.T) {
	h := withContainers(t)
	type body map[string]any
	on := body{"NetworkMode": "open"}
	if code, text := h.post("/containers/create?name=box", body{"Image": "web:1", "HostConfig": on}); code != 201 {
		t.Fatalf("without anything old: %d %s", code, text)
	}
	for _, c := range []struct {
		path string
		sent body
		flag string
	}{
		{"create", body{"Image": "web:1", "HostConfig": on, "MacAddress": "02:42:0a:00:09:09"}, "--mac-address"},
		{"create", body{"Image": "web:1", "HostConfig": body{"NetworkMode": "open", "KernelMemory": 1 << 26}},
			"--kernel-memory"},
		{"box/update", body{"KernelMemory": 1 << 26}, "--kernel-memory"},
	} {
		if code, text := h.post("/containers/"+c.path, c.sent); code != 400 || !strings.Contains(text, c.flag) {
			t.Errorf("%s %v: %d %s", c.path, c.sent, code, text)
		}
	}
	if code, text := h.post("/containers/box/update", body{"Memory": 1 << 26}); code != 200 {
		t.Errorf("update: %d %s", code, text)
	}
}

// TestServiceIsNoContainer: who names a service learns the name of one of its tasks.
func TestServiceIsNoContainer(t *testing.T) {
	h := withContainers(t)
	h.taskOf("web", "aaaa", swarm.RestartPolicyConditionAny)
	code, text := h.post("/containers/web/exec", container.ExecCreateRequest{Cmd: []string{"sh"}})
	if code != http.StatusNotFound || !strings.Contains(text, "No such container: web: it is a service") ||
		!strings.Contains(text, "such as web.1") {
		t.Errorf("%d %s", code, text)
	}
}

// TestLimitsOfRequests: numbers that mean something special.
func TestLimitsOfRequests(t *testing.T) {
	w, err := containers.NewRequest("", asked(func(r *container.CreateRequest) {
		r.StopTimeout = new(-1)
		r.HostConfig.Memory, r.HostConfig.MemorySwap = 1<<26, 3<<26
	}))
	if err != nil {
		t.Fatal(err)
	}
	if *w.Spec.StopGracePeriod != time.Duration(math.MaxInt64) || *w.Limits.SwapBytes != 2<<26 {
		t.Errorf("grace %v, swap %d", *w.Spec.StopGracePeriod, *w.Limits.SwapBytes)
	}
	for text, change := range map[string]func(*container.HostConfig){
		"the total of memory and swap": func(h *container.HostConfig) { h.Memory, h.MemorySwap = 1<<26, 1<<25 },
		"Must be at least 4MiB":        func(h *container.HostConfig) { h.Memory = 1 << 10 },
		"CPUs available":               func(h *container.HostConfig) { h.NanoCPUs = 1e15 },
		"but the maximum is 1000":      func(h *container.HostConfig) { h.OomScoreAdj = 2000 },
	} {
		_, err := containers.NewRequest("", asked(func(r *container.CreateRequest) { change(r.HostConfig) }))
		if api.KindOf(err) != api.Invalid || !strings.Contains(err.Error(), text) {
			t.Errorf("%q: %v", text, err)
		}
	}
}

// TestImageOfAnUnstartedContainer: it stays, even if somebody forces its removal.
func TestImageOfAnUnstartedContainer(t *testing.T) {
	h := withContainers(t)
	h.made("box", func(*container.CreateRequest) {})
	remove := func() int {
		code, _ := h.call(http.MethodDelete, "/images/web:1?force=1", nil)
		return code
	}
	if code := remove(); code != http.StatusConflict {
		t.Errorf("removed before the first start: %d", code)
	}
	h.call(http.MethodDelete, "/containers/box", nil)
	if code := remove(); code != http.StatusOK {
		t.Errorf("it cannot be removed without its container either: %d", code)
	}
}
