package engineapi

import (
	"context"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/access"
	"shoal/control/api"
)

// kept returns the events of a kind that have happened.
func (h *host) kept(kind events.Type) []events.Message {
	past, _, stop := h.events.listen(time.Unix(1, 0))
	defer stop()
	return slices.DeleteFunc(slices.Clone(past), func(m events.Message) bool { return m.Type != kind })
}

func actions(list []events.Message) (out []string) {
	for _, m := range list {
		action, _, _ := strings.Cut(string(m.Action), ":")
		out = append(out, action)
	}
	return out
}

func TestEventsOfDeployer(t *testing.T) {
	e := NewEvents()
	add := func(id, scope string, kind events.Type, stack string) {
		e.Add(events.Message{Type: kind, Scope: scope, TimeNano: time.Now().UnixNano(),
			Actor: events.Actor{ID: id, Attributes: map[string]string{api.LabelStack: stack}}})
	}
	addAll := func() {
		add("own", "swarm", events.ServiceEventType, "shop")
		add("other", "swarm", events.ServiceEventType, "bank")
		add("other", localScope, events.ContainerEventType, "shop")
		add("node", "swarm", events.NodeEventType, "")
	}
	synctest.Test(t, func(t *testing.T) {
		addAll()
		anna := access.Caller{UserSpec: api.UserSpec{Role: api.RoleDeployer, Stacks: []string{"shop"}}}
		ctx, cancel := context.WithTimeout(access.WithCaller(t.Context(), anna), time.Minute)
		defer cancel()
		time.AfterFunc(time.Second, addAll)
		w, a := httptest.NewRecorder(), &API{cfg: Config{Events: e}}
		err := a.streamEvents(w, httptest.NewRequestWithContext(ctx, "GET", "/events?since=1", nil), nil)
		if got := w.Body.String(); err != nil || strings.Count(got, "\n") != 4 || strings.Contains(got, "other") {
			t.Errorf("past and new events are %s, %v", got, err)
		}
	})
}

// TestContainerEventsAreAlike: every event of a container has its name, image and labels, whoever sends it, and the
// events come in Docker's order.
func TestContainerEventsAreAlike(t *testing.T) {
	h := withContainers(t)
	h.made("box", func(r *container.CreateRequest) { r.Labels = map[string]string{"tier": "front"} })
	do := func(action string) {
		t.Helper()
		if code, text := h.post("/containers/box/"+action, nil); code >= http.StatusBadRequest {
			t.Fatalf("%s: %d %s", action, code, text)
		}
	}
	do("start")
	do("resize?h=25&w=80")
	do("pause")
	do("unpause")
	h.exec("box", func(*container.ExecCreateRequest) {}, "echo")
	do("restart")
	do("stop")
	do("start")
	do("kill?signal=HUP")
	if code, text := h.call(http.MethodDelete, "/containers/box?force=1", nil); code != http.StatusNoContent {
		t.Fatalf("remove: %d %s", code, text)
	}
	got := h.kept(events.ContainerEventType)
	for _, m := range got {
		if a := m.Actor.Attributes; a["name"] != "box" || a["image"] != "web:1" || a["tier"] != "front" {
			t.Errorf("%s has %v", m.Action, a)
		}
	}
	want := []string{"create", "start", "resize", "pause", "unpause", "exec_create", "kill", "die", "stop", "start",
		"restart", "kill", "die", "stop", "start", "kill", "die", "destroy"}
	if all := actions(got); len(all) < len(want) || !slices.Equal(all[:len(want)], want) {
		t.Errorf("got %v, not %v", all, want)
	}
}

// TestOneRemovalIsOneEvent: a client and the agent may both remove the container of an ended task.
func TestOneRemovalIsOneEvent(t *testing.T) {
	h := newHost(t)
	h.taskOf("web", "aaaa", swarm.RestartPolicyConditionAny)
	var workers sync.WaitGroup
	for range 8 {
		workers.Go(func() {
			if _, err := h.containers.Wait(t.Context(), "aaaa"); err != nil && api.KindOf(err) != api.NotFound {
				t.Error(err)
			}
			if err := h.containers.Remove(t.Context(), "aaaa"); err != nil {
				t.Error(err)
			}
		})
	}
	if code, text := h.call(http.MethodDelete, "/containers/aaaa?force=1", nil); code != http.StatusNoContent {
		t.Fatalf("remove: %d %s", code, text)
	}
	workers.Wait()
	if got := actions(h.kept(events.ContainerEventType)); !slices.Equal(got, []string{"kill", "die", "destroy"}) {
		t.Errorf("got %v", got)
	}
}

func TestTagIsAnEvent(t *testing.T) {
	h := newHost(t)
	if code, text := h.post("/images/web:1/tag?repo=team/box", nil); code != http.StatusCreated {
		t.Fatalf("tag: %d %s", code, text)
	}
	got := h.kept(events.ImageEventType)
	if len(got) != 1 || got[0].Action != events.ActionTag || got[0].Actor.Attributes["name"] != "team/box:latest" {
		t.Errorf("got %+v", got)
	}
}

// TestEventsSurvive: what happened before the daemon's restart is there after it, once, also when the file is damaged.
func TestEventsSurvive(t *testing.T) {
	path := filepath.Join(t.TempDir(), "state", "events")
	service := func(name string, at int64) events.Message {
		return events.Message{Type: events.ServiceEventType, Action: events.ActionCreate, Scope: "swarm",
			Actor: events.Actor{ID: name}, Time: at / 1e9, TimeNano: at}
	}
	run := func(emit func(*Events)) (ids []string) {
		e := OpenEvents(path, slog.New(slog.DiscardHandler))
		past, _, stop := e.listen(time.Unix(1, 0))
		stop()
		for _, m := range past {
			ids = append(ids, m.Actor.ID)
		}
		emit(e)
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		e.Save(ctx, slog.New(slog.DiscardHandler))
		return ids
	}
	run(func(e *Events) {
		e.Add(service("web", 2e9))
		e.EmitContainer(events.ActionStart, "box", nil)
	})
	got := run(func(e *Events) {
		e.Add(service("web", 2e9)) // the manager's log, read again
		e.Add(service("new", 3e9))
	})
	if !slices.Equal(got, []string{"web", "box"}) {
		t.Errorf("after a restart: %q", got)
	}
	raw, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, append([]byte("half a line\n"), raw[:len(raw)-9]...), 0o600); err != nil {
		t.Fatal(err)
	}
	got = run(func(e *Events) {
		for range 5 * pastEvents {
			e.EmitContainer(events.ActionStart, "many", nil)
		}
	})
	if !slices.Equal(got, []string{"web", "box"}) {
		t.Errorf("after damage: %q", got)
	}
	if got = run(func(*Events) {}); len(got) != pastEvents+1 || got[0] != "web" || got[1] != "many" {
		t.Errorf("%d are kept of many", len(got))
	}
}

func clusterEvent(kind events.Type, id string, attributes map[string]string) events.Message {
	return events.Message{Type: kind, Scope: "swarm", TimeNano: time.Now().UnixNano(),
		Actor: events.Actor{ID: id, Attributes: attributes}}
}

func TestCrashLoopKeepsChangesOfUsers(t *testing.T) {
	path, log := filepath.Join(t.TempDir(), "events"), slog.New(slog.DiscardHandler)
	e := OpenEvents(path, log)
	e.Add(clusterEvent(events.ServiceEventType, "deployed", map[string]string{"user": "anna"}))
	large := map[string]string{"user": "a label", "large": strings.Repeat("x", 2*classBytesMax/pastEvents)}
	for range 2 * pastEvents {
		e.Add(clusterEvent("task", "failed", nil))
		e.Add(clusterEvent(events.NodeEventType, "reported", nil))
		e.EmitContainer(events.ActionDie, "died", large)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	e.Save(ctx, log)
	for name, e := range map[string]*Events{"in memory": e, "after a restart": OpenEvents(path, log)} {
		past, _, stop := e.listen(time.Unix(1, 0), "task")
		stop()
		if past[0].Actor.ID != "deployed" || len(past) > 4*pastEvents+1 {
			t.Errorf("%s: the history has %d events, and starts with %s", name, len(past), past[0].Actor.ID)
		}
	}
}

func TestTaskFailuresRequireAFilter(t *testing.T) {
	for filters, want := range map[string]int{
		``: 0, `{"scope":["swarm"]}`: 0, `{"type":["service"]}`: 0, `{"service":["web"]}`: 0,
		`{"type":["task"]}`: 2, `{"type":["service","task"],"service":["web"]}`: 2,
	} {
		synctest.Test(t, func(t *testing.T) {
			e := NewEvents()
			fail := func() { e.Add(clusterEvent("task", "t1", map[string]string{"name": "web.1.t1"})) }
			fail()
			time.AfterFunc(time.Second, fail)
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			w, a := httptest.NewRecorder(), &API{cfg: Config{Events: e}}
			r := httptest.NewRequestWithContext(ctx, "GET", "/events?since=1&filters="+url.QueryEscape(filters), nil)
			if err := a.streamEvents(w, r, nil); err != nil || strings.Count(w.Body.String(), "\n") != want {
				t.Errorf("filters %s: want %d events, got %s, %v", filters, want, w.Body, err)
			}
		})
	}
}
