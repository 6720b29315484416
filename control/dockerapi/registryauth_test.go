package dockerapi

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/moby/moby/api/pkg/authconfig"
	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/store"
)

// sendAuth sends a service with credentials, none if user is "".
func (c *cluster) sendAuth(path string, s swarm.ServiceSpec, user string) (int, string) {
	c.Helper()
	header, err := authconfig.Encode(registry.AuthConfig{Username: user, Password: strings.Repeat("p", len(user))})
	if err != nil {
		c.Fatal(err)
	}
	return c.sendHeader(path, s, header)
}

func (c *cluster) sendHeader(path string, s swarm.ServiceSpec, header string) (int, string) {
	c.Helper()
	raw, err := json.Marshal(s)
	if err != nil {
		c.Fatal(err)
	}
	r := httptest.NewRequest(http.MethodPost, path, bytes.NewReader(raw))
	r.Header.Set("Content-Type", "application/json")
	r.Header.Set(registry.AuthHeader, header)
	w := httptest.NewRecorder()
	c.router.ServeHTTP(w, r)
	return w.Code, w.Body.String()
}

// user returns for whom the service pulls its image, "" for nobody.
func (c *cluster) user(id string) string {
	c.Helper()
	o := c.store.View().Object(api.Key{Kind: api.KindRegistryAuth, ID: id})
	if o == nil {
		return ""
	}
	config, err := authconfig.Decode(o.(*api.RegistryAuth).Auth)
	if err != nil || config.ServerAddress != "r.example:5000" {
		c.Errorf("stored %+v, %v", config, err)
	}
	return config.Username
}

// TestRegistryAuthFollowsTheSpec: `--with-registry-auth` replaces a service's credentials, an update without it keeps
// them, and a rollback brings back those of the spec that it returns to.
func TestRegistryAuthFollowsTheSpec(t *testing.T) {
	c := newManager(t)
	private := func(s *swarm.ServiceSpec) { s.TaskTemplate.ContainerSpec.Image = "r.example:5000/team/app:v1" }
	if code, body := c.sendAuth("/services/create", spec("web", private), "anna"); code != 201 ||
		strings.Contains(body, "Warnings\":[") {
		t.Fatalf("create: %d %s", code, body)
	}
	const none = "-"
	for i, step := range []struct{ query, sent, now, before string }{
		{"registryAuthFrom=spec", none, "anna", "anna"},
		{"", "bert", "bert", "anna"},
		{"", "bert", "bert", "bert"},
		{"rollback=previous", none, "bert", "bert"},
		{"", "carl", "carl", "bert"},
		{"registryAuthFrom=previous-spec", none, "bert", "carl"},
		{"rollback=previous", none, "carl", "bert"},
		{"", "", "", "carl"}, // --with-registry-auth by somebody who is not logged in
		{"rollback=previous", none, "carl", ""},
	} {
		old := c.store.View().ServiceByName("web")
		path := fmt.Sprintf("/services/web/update?version=%d&%s", old.Version.Index, step.query)
		code, body := 0, ""
		if s := spec("web", private, replicas(uint64(i+2))); step.sent == none {
			code, body = c.do("POST", path, s)
		} else {
			code, body = c.sendAuth(path, s, step.sent)
		}
		s := c.store.View().ServiceByName("web")
		if now, before := c.user(s.RegistryAuth), c.user(s.PreviousRegistryAuth); code != 200 || now != step.now ||
			before != step.before {
			t.Errorf("step %d (%s, sent %q): %d %s, now %q, before %q", i, step.query, step.sent, code, body, now,
				before)
		}
		if left := len(c.store.View().Objects(api.KindRegistryAuth)); left > 2 {
			t.Errorf("step %d: %d credentials are stored", i, left)
		}
	}
}

func TestRegistryAuthIsNeverShown(t *testing.T) {
	c := newManager(t)
	if code, body := c.sendAuth("/services/create", spec("web"), "somebody"); code != 201 {
		t.Fatal(code, body)
	}
	s := c.store.View().ServiceByName("web")
	c.addTask(s.ID, c.Info().NodeID, 1, func(t *api.Task) { t.RegistryAuth = s.RegistryAuth })
	stored := store.Get[*api.RegistryAuth](c.store.View(), s.RegistryAuth)
	for _, path := range []string{"/services", "/services/web", "/tasks", "/swarm", "/nodes", "/networks"} {
		code, body := c.do("GET", path, nil)
		if code != 200 || strings.Contains(body, stored.Auth) || strings.Contains(body, stored.ID) ||
			strings.Contains(body, "somebody") {
			t.Errorf("%s: %d %s", path, code, body)
		}
	}
}

func TestRegistryAuthMustBeReadable(t *testing.T) {
	c := newManager(t)
	for header, want := range map[string]string{
		"?":                         "invalid X-Registry-Auth header",
		strings.Repeat("A", 70_000): "the maximum is 64 KiB",
	} {
		code, body := c.sendHeader("/services/create", spec("web"), header)
		if code != 400 || !strings.Contains(body, want) {
			t.Errorf("%.10s…: %d %s", header, code, body)
		}
	}
}
