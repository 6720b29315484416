package remote

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/node/runtime"
	"shoal/test/framework/stall"
)

// TestNodeThatIsDown: whoever asks for a container there learns it at once, also while the question is under way.
func TestNodeThatIsDown(t *testing.T) {
	p := newPair(t)
	p.run("t1", containerOne, 1, runtime.Container{})
	if code, body := p.ask("POST", "/containers/web.1/exec"); code != 201 {
		t.Fatalf("exec: %d %s", code, body)
	}
	answered := make(chan struct{})
	go func() {
		defer close(answered)
		if res, err := http.Post(p.url+"/containers/web.1/wait", "", nil); err == nil { // the container runs on
			_, _ = io.Copy(io.Discard, res.Body) // the answer breaks off
			res.Body.Close()
		}
	}()
	for timeout := stall.After(10 * time.Second); !strings.Contains(p.log.String(), "/containers/{id}/wait"); {
		if timeout.Expired() {
			t.Fatal("the question does not arrive")
		}
		time.Sleep(time.Millisecond)
	}
	p.missed.Store(true)
	if code, body := p.ask("GET", "/containers/web.1/json"); code != 503 || !strings.Contains(body, "host-n2 is down") {
		t.Errorf("before the managers say so: %d %s", code, body)
	}
	p.missed.Store(false)
	n := p.store.View().Node("n2").Copy()
	n.Status.State = swarm.NodeStateDown
	p.commit(api.Status(n))
	<-answered
	for _, path := range []string{"/containers/web.1/exec", "/exec/e1/start"} {
		code, body := p.ask("POST", path)
		if code != 503 || !strings.Contains(body, "node host-n2 is down: use docker service ps") {
			t.Errorf("%s: %d %s", path, code, body)
		}
	}
}
