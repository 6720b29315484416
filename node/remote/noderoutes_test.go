package remote

import (
	"net/http"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/api/routes"
	"shoal/node/runtime"
)

func (p *pair) expect(route string, status int, part string) {
	p.t.Helper()
	method, path, _ := strings.Cut(route, " ")
	if code, body := p.ask(method, path); code != status || !strings.Contains(body, part) ||
		part == "[]" && strings.TrimSpace(body) != part {
		p.t.Errorf("%s: %d %s, want %d %s", route, code, body, status, part)
	}
}

func TestNodeRoutes(t *testing.T) {
	p := newPair(t)
	p.run("t1", containerOne, 1, runtime.Container{})
	p.expect("GET /v1.47/shoal/nodes/n2/containers/json", 200, containerOne)
	p.expect("GET /shoal/nodes/n2/containers/"+containerOne+"/json", 200, containerOne)
	p.expect("GET /shoal/nodes/n2/containers/web.t1/json", 400, "full container ID")
	p.expect("GET /shoal/nodes/n3/containers/json", 404, "node n3 not found")
	p.expect("DELETE /shoal/nodes/n2/networks/ingress", 400, "full ID of a local network")
	p.expect("GET /shoal/nodes/n2/info", 404, "page not found")
	for _, self := range []string{"n1", "local"} {
		p.expect("GET /shoal/nodes/"+self+"/containers/json", 200, "[]")
	}

	p.expect("GET /shoal/nodes/n2/images/json?unused=1", 200, "[]")
	p.expect("DELETE /shoal/nodes/n2/images/web?force=1&unused=0", 409, "for a rollback")
	p.expect("GET /shoal/nodes/local/images/json?unused=1", 200, "web:latest")
	p.expect("DELETE /shoal/nodes/local/images/web", 200, "Deleted")
	if log := p.log.String(); !strings.Contains(log, "name=web") || strings.Contains(log, "images/json") {
		t.Errorf("the node must log removals but not lists:\n%s", log)
	}

	p.missed.Store(true)
	p.expect("GET /shoal/nodes/n2/containers/json", 503, "is down")
	p.store = nil
	p.expect("GET /shoal/nodes/n2/containers/json", 503, "only a swarm manager")
	p.expect("GET /shoal/nodes/local/containers/json", 200, "[]")
}

func TestNodeRoutesRespectRemoteOff(t *testing.T) {
	p, off := newPair(t), labels.Off
	p.run("t1", containerOne, 1, runtime.Container{})
	p.label("", &off)
	p.expect("GET /shoal/nodes/n2/containers/json", 200, containerOne)
	p.expect("POST /shoal/nodes/n2/containers/"+containerOne+"/exec", 403, "service web has the label")
	p.label(off, nil)
	p.expect("GET /shoal/nodes/n2/containers/json", 403, "node host-n2 has the label")
}

func TestNodeRoutesRequireAManager(t *testing.T) {
	p := newPair(t)
	p.role = swarm.NodeRoleWorker
	p.expect("GET /shoal/nodes/n2/images/json", 403, "manager")
}

func TestNodeRejectsUnlistedRoutes(t *testing.T) {
	p := newPair(t)
	client := p.connect(p.far())
	for _, route := range []string{"GET /info", "GET /images/web/get", "POST /volumes/prune", "GET /nothing"} {
		method, path, _ := strings.Cut(route, " ")
		req := must(http.NewRequestWithContext(t.Context(), method, "https://n2"+prefix+path, nil))
		res := must(client.RoundTrip(req))
		if err := res.Body.Close(); err != nil || res.StatusCode != http.StatusForbidden {
			t.Errorf("%s: %s, %v", route, res.Status, err)
		}
	}
}

func TestNodeRoutesOnAnEarlierRelease(t *testing.T) {
	for _, res := range []*http.Response{
		{StatusCode: http.StatusNotFound},
		{StatusCode: http.StatusForbidden, Header: http.Header{answered: {"1"}}},
	} {
		err := new(Forwarder).check(res, "n2", &request{route: routes.ImageRemove})
		if api.KindOf(err) != api.Unimplemented {
			t.Errorf("status %d: %v", res.StatusCode, err)
		}
	}
}
