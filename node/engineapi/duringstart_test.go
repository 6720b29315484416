package engineapi

import (
	"net/http"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
)

// A request that needs a running container waits for a start in progress. Compose stops containers that are starting.
func TestRequestsWaitForAStart(t *testing.T) {
	for _, action := range []string{"stop", "kill", "pause"} {
		h := withContainers(t)
		h.made("box", func(*container.CreateRequest) {})
		status := make(chan int, 1)
		h.duringStart = func() {
			go func() {
				code, _ := h.call(http.MethodPost, "/containers/box/"+action, nil)
				status <- code
			}()
			time.Sleep(50 * time.Millisecond) // a request that does not wait has failed by now
		}
		if code, text := h.call(http.MethodPost, "/containers/box/start", nil); code != http.StatusNoContent {
			t.Fatalf("start: %d %s", code, text)
		}
		if code := <-status; code != http.StatusNoContent {
			t.Errorf("%s during the start: %d", action, code)
		}
	}
}
