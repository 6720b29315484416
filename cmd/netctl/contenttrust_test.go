package main

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
)

// TestContentTrustIsNeverSkipped checks which commands need trust data, and that they send no image to the daemon
// without it. test/integration/trust has the tests with signatures.
func TestContentTrustIsNeverSkipped(t *testing.T) {
	notary := httptest.NewTLSServer(http.NotFoundHandler())
	defer notary.Close()
	t.Setenv("DOCKER_CONTENT_TRUST_SERVER", notary.URL)
	const app = "127.0.0.1:1/app"
	digest := "@sha256:" + strings.Repeat("a", 64)
	check := func(env, args string, want bool) {
		t.Helper()
		t.Setenv("DOCKER_CONTENT_TRUST", env)
		d := &daemon{status: 500, statuses: map[string]int{"_ping": 200}}
		out, err := d.netctl(t, strings.Fields(args)...)
		rejected := err != nil && strings.Contains(err.Error(), "does not have trust data")
		sent := slices.ContainsFunc(d.requests, func(request string) bool { return strings.HasPrefix(request, "/v") })
		if rejected != want || sent == want || strings.Contains(out, "deprecated") {
			t.Errorf("%s with %q: got %v, output %q and requests %q", args, env, err, out, d.requests)
		}
	}
	for _, name := range []string{
		"run", "run --pull always", "container run", "container create", "pull", "image pull", "pull --all-tags",
	} {
		check("1", name+" "+app, true)
		check("", name+" --disable-content-trust=false "+app, true)
		check("1", name+" --disable-content-trust "+app, false)
		check("0", name+" "+app, false)
	}
	check("yes", "service create "+app, true)
	check("1", "service update --image "+app+" web", true)
	check("1", "service update --force web", false)
	check("1", "service create "+app+":1"+digest, false)
	check("1", "pull "+app+":1"+digest, false)
	check("1", "run "+digest[1:], false)
	check("1", "run "+app+digest, false)
	check("1", "run "+app+":1"+digest, true)
	if out, _ := (&daemon{status: 500}).netctl(t, "stack", "deploy", "shop"); !strings.Contains(out, "not verify") {
		t.Errorf("stack deploy: got %q, want a warning", out)
	}
}
