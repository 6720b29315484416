package engineapi

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/plugin"

	"shoal/node/runtime/fake"
)

// testPlugins are the plugins in the registries of every host.
var testPlugins = map[string]fake.Plugin{"team/shelf": {Config: plugin.Config{
	Entrypoint: []string{"/shelf"}, Linux: plugin.LinuxConfig{Capabilities: []string{"CAP_SYS_ADMIN"}},
	Interface: plugin.Interface{
		Socket: "shelf.sock",
		Types:  []plugin.CapabilityID{{Prefix: "docker", Capability: "volumedriver", Version: "1.0"}},
	},
	Env: []plugin.Env{{Name: "DEBUG", Settable: []string{"value"}}},
}}}

func TestPlugins(t *testing.T) {
	h := newHost(t)
	var needed plugin.Privileges
	if status, words := h.call(http.MethodGet, "/plugins/privileges?remote=team/shelf", &needed); status != 200 ||
		len(needed) != 1 || needed[0].Name != "capabilities" {
		t.Fatalf("privileges %+v: %d %s", needed, status, words)
	}
	pinned := "a@sha256:" + strings.Repeat("0", 64)
	if status, words := h.post("/plugins/pull?remote=team/shelf&name="+pinned, needed); status != 400 ||
		!strings.Contains(words, "cannot use digest in plugin tag") {
		t.Errorf("name with a digest: %d %s", status, words)
	}
	if status, words := h.post("/plugins/pull?remote=team/shelf", plugin.Privileges{}); status != 403 ||
		!strings.Contains(words,
			"incorrect privileges: plugin team/shelf:latest requires capabilities [CAP_SYS_ADMIN]") {
		t.Errorf("other privileges: %d %s", status, words)
	}
	if status, words := h.post("/plugins/pull?remote=team/shelf", needed); status != 200 ||
		strings.Contains(words, "error") {
		t.Fatalf("pull: %d %s", status, words)
	}
	if status, words := h.post("/plugins/team/shelf:latest/set", []string{"DEBUG=1"}); status != 204 {
		t.Errorf("set: %d %s", status, words)
	}
	var got plugin.Plugin
	if status, words := h.call(http.MethodGet, "/plugins/team/shelf/json", &got); status != 200 || got.Enabled ||
		got.Name != "team/shelf:latest" || !slices.Equal(got.Settings.Env, []string{"DEBUG=1"}) {
		t.Errorf("inspect %+v: %d %s", got, status, words)
	}
	for query, want := range map[string]int{
		"": 1, "?" + filter("enabled", "true"): 0, "?" + filter("enabled", "false"): 1,
		"?" + filter("capability", "volumedriver"): 1, "?" + filter("capability", "authz"): 0,
	} {
		var list []plugin.Plugin
		if status, words := h.call(http.MethodGet, "/plugins"+query, &list); status != 200 || len(list) != want {
			t.Errorf("%s: %d plugins, %d %s", query, len(list), status, words)
		}
	}
	if status, _ := h.call(http.MethodDelete, "/plugins/team/shelf:latest", nil); status != 200 {
		t.Errorf("remove: %d", status)
	}
	if status, words := h.call(http.MethodDelete, "/plugins/team/shelf:latest", nil); status != 404 {
		t.Errorf("remove again: %d %s", status, words)
	}
}
