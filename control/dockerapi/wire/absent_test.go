package wire

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"

	"shoal/control/api/routes"
)

func TestAbsentRoutes(t *testing.T) {
	rt := newRouter()
	route := routes.Internal("GET", "/volumes/{name}")
	rt.Handle(route, func(w http.ResponseWriter, _ *http.Request, _ map[string]string) error {
		w.WriteHeader(http.StatusNoContent)
		return nil
	})
	for _, c := range []struct {
		method, path string
		code         int
		message      string
	}{
		{"GET", "/images/search", 501, "docker search is not supported by this version: search for images"},
		{"GET", "/v1.41/images/search", 501, "docker search is not supported by this version: "},
		{"GET", "/images/reg:5000/a/b:c/attestations", 501,
			"listing image attestations is not supported by this version: "},
		{"GET", "/containers/c/checkpoints", 501, "docker checkpoint is not supported by this version"},
		{"POST", "/build", 501, "docker build is not supported without shoal-build in the same directory as shoald: "},
		{"GET", "/volumes/v", 204, ""},
		{"POST", "/v1.60/build", 400, "client version 1.60 is too new. "},
		{"PATCH", "/volumes/v", 404, "page not found"},
		{"HEAD", "/containers/c/checkpoints", 404, "page not found"},
		{"POST", "/containers/c/nope", 404, "page not found"},
		{"POST", "/v1.x/build", 404, "page not found"},
	} {
		w := ask(rt, c.method, c.path)
		var answer struct{ Message string }
		if c.code != 204 {
			if err := json.Unmarshal(w.Body.Bytes(), &answer); err != nil {
				t.Errorf("%s %s: %v", c.method, c.path, err)
			}
		}
		if w.Code != c.code || !strings.HasPrefix(answer.Message, c.message) {
			t.Errorf("%s %s: %d %q, want %d %q", c.method, c.path, w.Code, answer.Message, c.code, c.message)
		}
	}
}

// The errors are one line without a final stop, like all of Docker's.
func TestAbsentSentences(t *testing.T) {
	for _, a := range unsupported {
		if a.what == "" || strings.ContainsAny(a.what+a.instead, "\n") || strings.HasSuffix(a.instead, ".") {
			t.Errorf("%s: %q: %q", a.route, a.what, a.instead)
		}
	}
	if len(UnsupportedRoutes()) != len(unsupported)+len(buildRoutes) {
		t.Errorf("%d routes of %d", len(UnsupportedRoutes()), len(unsupported)+len(buildRoutes))
	}
}
