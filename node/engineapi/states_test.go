package engineapi

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/swarm"
)

// TestContainersInEveryState: all that answers for containers agrees on which there are, and on what can be done with
// them. A container is listed from the event create to the event destroy.
func TestContainersInEveryState(t *testing.T) {
	h, made := withContainers(t), 0
	for _, c := range []struct {
		of, state string
		// The answers to docker inspect, logs, cp, start and rm.
		inspect, logs, cp, start, rm int
	}{
		{"run", "created", 200, 200, 200, 204, 204},
		{"run", "running", 200, 200, 200, 304, 409},
		{"run", "exited", 200, 200, 200, 204, 204},
		{"run", "removed", 404, 404, 404, 404, 404},
		{"service", "created", 200, 200, 200, 409, 409},
		{"service", "running", 200, 200, 200, 409, 409},
		{"service", "exited", 200, 200, 200, 409, 204},
		{"service", "exited without files", 200, 200, 409, 409, 204},
		{"service", "removed", 404, 404, 404, 404, 404},
	} {
		for _, r := range []struct {
			method, path string
			want         int
		}{
			{http.MethodGet, "/json", c.inspect}, {http.MethodGet, "/logs?stdout=1", c.logs},
			{http.MethodGet, "/archive?path=/", c.cp}, {http.MethodPost, "/start", c.start},
			{http.MethodDelete, "", c.rm},
		} {
			made++
			id, log := h.inState(c.of, c.state, fmt.Sprintf("no%d", made))
			if got, text := h.call(r.method, "/containers/"+id+r.path, nil); got != r.want {
				t.Errorf("%s, %s: %s %s: %d %s, want %d", c.of, c.state, r.method, r.path, got, text, r.want)
			}
			listed := h.listed(id)
			if gone := c.state == "removed" || r.method == http.MethodDelete && r.want == 204; listed == gone {
				t.Errorf("%s, %s: after %s %s it is listed: %v", c.of, c.state, r.method, r.path, listed)
			}
			past, _, stop := h.events.listen(time.Unix(1, 0))
			stop()
			destroyed := slices.ContainsFunc(past, func(m events.Message) bool {
				return m.Actor.ID == id && m.Action == events.ActionDestroy
			})
			if destroyed == listed {
				t.Errorf("%s, %s: after %s %s it is listed: %v, and the event destroy was sent: %v", c.of, c.state,
					r.method, r.path, listed, destroyed)
			}
			if _, err := os.Stat(log); !listed && !os.IsNotExist(err) {
				t.Errorf("%s, %s: after %s %s the output is still there: %v", c.of, c.state, r.method, r.path, err)
			}
		}
	}
}

func (h *host) listed(id string) bool {
	h.t.Helper()
	var list []container.Summary
	h.call(http.MethodGet, "/containers/json?all=1", &list)
	return slices.ContainsFunc(list, func(s container.Summary) bool { return s.ID == id })
}

// inState makes a container, and returns its id and the path of its log.
func (h *host) inState(of, state, name string) (id, log string) {
	h.t.Helper()
	must := func(err error) {
		h.t.Helper()
		if err != nil {
			h.t.Fatal(err)
		}
	}
	if of == "run" {
		id = h.made(name, func(r *container.CreateRequest) { r.Cmd = []string{"line"} })
	} else {
		id = name
		h.prepared("web", id, swarm.RestartPolicyConditionAny)
	}
	c, err := h.runtime.Get(h.t.Context(), id)
	must(err)
	if state == "created" {
		return id, c.LogPath
	}
	if of == "run" {
		h.post("/containers/"+id+"/start", nil)
	} else {
		_, err := h.runtime.Start(h.t.Context(), id)
		must(err)
	}
	if state == "running" {
		return id, c.LogPath
	}
	must(h.runtime.Exit(id, 3))
	switch state {
	case "exited without files":
		was, err := h.runtime.Get(h.t.Context(), id)
		must(errors.Join(err, h.runtime.Remove(h.t.Context(), id), h.runtime.Restore(h.t.Context(), was)))
	case "removed":
		if code, text := h.call(http.MethodDelete, "/containers/"+id, nil); code != http.StatusNoContent {
			h.t.Fatalf("remove: %d %s", code, text)
		}
	}
	return id, c.LogPath
}
