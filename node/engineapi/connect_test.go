package engineapi

import (
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
)

// TestOlderClients: they look for the container's id among its aliases, and for values that Docker fills in.
func TestOlderClients(t *testing.T) {
	h := withContainers(t)
	id := h.made("box", func(r *container.CreateRequest) {
		r.Hostname, r.HostConfig.Memory = "own", 1<<26
		r.NetworkingConfig = &network.NetworkingConfig{
			EndpointsConfig: map[string]*network.EndpointSettings{"open": {Aliases: []string{"shop"}}},
		}
	})
	for version, want := range map[string][]string{"v1.44": {"shop", id[:12], "own"}, "v1.45": {"shop"}} {
		var c container.InspectResponse
		h.call(http.MethodGet, "/"+version+"/containers/box/json", &c)
		if got := c.NetworkSettings.Networks["open"].Aliases; !slices.Equal(got, want) {
			t.Errorf("%s: aliases %q, not %q", version, got, want)
		}
		if s := c.HostConfig; s.LogConfig.Type != "json-file" || s.RestartPolicy.Name != "no" || s.Runtime != "runc" ||
			s.ShmSize != 64<<20 || !s.IpcMode.IsPrivate() || s.MemorySwap != 1<<27 {
			t.Errorf("%s: host configuration %+v", version, s)
		}
	}
}

func TestConnectRoutes(t *testing.T) {
	h := withContainers(t)
	h.container("aaaa", "web.1.x",
		map[string]string{"com.docker.swarm.task.id": "x", "com.docker.swarm.service.name": "web"})
	h.made("box", func(*container.CreateRequest) {})
	for _, c := range []struct {
		path, body string
		code       int
		text       string
	}{
		{"/networks/open/disconnect", `{"Container":"aaaa"}`, http.StatusConflict,
			"docker service update --network-rm open web"},
		{"/networks/open/connect", `{"Container":"nobody"}`, http.StatusNotFound, "No such container: nobody"},
		{"/networks/open/connect", `{"Container":"box"}`, http.StatusOK, ""},
		{"/networks/open/disconnect", `{"Container":"box"}`, http.StatusOK, ""},
		{"/networks/open/disconnect", `{"Container":"box"}`, http.StatusBadRequest, "not connected to network open"},
		{"/networks/open/connect", `{"Container":"box","EndpointConfig":{"Links":["a:b"]}}`, http.StatusOK, ""},
		{"/networks/open/connect", `{"Container":"box","EndpointConfig":{"IPAMConfig":{"IPv4Address":"10.0.1.9"}}}`,
			http.StatusOK, ""},
		{"/networks/open/connect", `{"Container":"box","EndpointConfig":{"Aliases":["shop"]}}`, http.StatusOK, ""},
		{"/containers/box/start", `{}`, http.StatusNoContent, ""},
	} {
		code, answer := h.post(c.path, json.RawMessage(c.body))
		if code != c.code || !strings.Contains(answer, c.text) {
			t.Errorf("%s %s: %d %s", c.path, c.body, code, answer)
		}
	}
	var c container.InspectResponse
	h.call(http.MethodGet, "/containers/box/json", &c)
	if got := c.NetworkSettings.Networks["open"]; got == nil || !slices.Equal(got.Aliases, []string{"shop"}) {
		t.Errorf("connected as %+v", got)
	}
}
