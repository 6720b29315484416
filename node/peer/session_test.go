package peer

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"shoal/control/api"
	"shoal/control/ca"
)

// TestSessionsAreBounded: lasting requests leave room for others, and each makes room for the next when it ends.
func TestSessionsAreBounded(t *testing.T) {
	t.Cleanup(func() { goleak.VerifyNone(t) })
	root, err := ca.NewRoot(time.Now())
	if err != nil {
		t.Fatal(err)
	}
	h := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/refused" {
			http.Error(w, "{}", http.StatusForbidden)
			return
		}
		_ = http.NewResponseController(w).Flush()
		<-r.Context().Done()
	})
	c := serve(t, h, node(t, root, "n1", "c"), func(string) error { return nil })(node(t, root, "n2", "c"))
	for range 2 * logsPerNode {
		if _, err := c.Session(t.Context(), "n1", "/refused", nil); api.KindOf(err) != api.Forbidden {
			t.Fatalf("a refusal is %v", err)
		}
	}
	for range 2 {
		var open []io.Closer
		for range logsPerNode {
			body, err := c.Session(t.Context(), "n1", "/", nil)
			if err != nil {
				t.Fatal(err)
			}
			open = append(open, body)
		}
		if _, err := c.Session(t.Context(), "n1", "/", nil); api.KindOf(err) != api.Unavailable ||
			!strings.Contains(err.Error(), "close one") {
			t.Errorf("one too many: %v", err)
		}
		for _, body := range open {
			if err := body.Close(); err != nil {
				t.Error(err)
			}
		}
	}
}
