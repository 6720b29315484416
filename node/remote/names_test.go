package remote

import (
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"shoal/control/api"
	"shoal/node/runtime"
)

// IDs are random, so a short name can also be the prefix of an unrelated task's ID or of its container's ID.
func TestNamesTakePrecedenceOverIDPrefixes(t *testing.T) {
	const task = "day7k2m9x4q1w8e5r3t6y0u2i"
	container := api.ContainerID(task)
	for _, name := range []string{task[:3], container[:2]} {
		t.Run("service "+name, func(t *testing.T) {
			p := newPair(t)
			p.run(task, container, 1, runtime.Container{})
			if code, body := p.ask("GET", "/containers/"+name+"/json"); code != http.StatusOK {
				t.Fatalf("the prefix does not find the task: %d %s", code, body)
			}
			service := &api.Service{}
			service.ID, service.Spec.Name = "other", name
			p.commit(api.Create(service))
			for route, method := range map[string]string{"json": "GET", "exec": "POST", "kill": "POST"} {
				if code, body := p.ask(method, "/containers/"+name+"/"+route); code != http.StatusNotFound {
					t.Errorf("%s reaches another service's task: %d %s", route, code, body)
				}
			}
		})
		t.Run("local container "+name, func(t *testing.T) {
			p := newPair(t)
			p.run(task, container, 1, runtime.Container{})
			local := runtime.Container{ID: api.ContainerID("local"), Name: name, Image: "web",
				LogPath: filepath.Join(t.TempDir(), "log")}
			if err := p.local.Create(t.Context(), local); err != nil {
				t.Fatal(err)
			}
			code, body := p.ask("GET", "/containers/"+name+"/json")
			if code != http.StatusOK || !strings.Contains(body, local.ID) || strings.Contains(body, task) {
				t.Errorf("inspect does not show the local container alone: %d %s", code, body)
			}
		})
	}
}
