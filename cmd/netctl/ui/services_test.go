package ui

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"shoal/control/api/routes"
)

func TestPlanService(t *testing.T) {
	readOnlyTab, _ := signedIn(t, false)
	readOnlyTab.refused("POST /ui/services/web/plan", http.StatusForbidden, "--write")
	for _, c := range []struct {
		edit           string
		checkStatus    int
		checkResponse  string
		status         int
		partOfResponse string
	}{
		{`{}`, 200, `{"Warnings":["careful"]}`, 200, `"Notes":["careful"],"Version":7,"Spec":{`},
		{`{}`, 200, `{"Errors":["too small"]}`, 400, "rejected the change: too small"},
		{`{}`, 404, `{}`, 200, "requires a newer shoald"},
		{`{}`, 503, `{"message":"no quorum"}`, 503, "no quorum"},
		{`{"Limits":{"Memory":"512"}}`, 200, `{}`, 400, "512M"},
		{`[]`, 200, `{}`, 400, "must be a JSON object"},
	} {
		b, _ := signedIn(t, true)
		b.daemon.HandleFunc("GET /v1.51/services/web", func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprint(w, `{"Version":{"Index":7},"Spec":{"Name":"web","TaskTemplate":{"ContainerSpec":{}}}}`)
		})
		b.daemon.HandleFunc("POST "+routes.StackCheck.Path(), func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(c.checkStatus)
			fmt.Fprint(w, c.checkResponse)
		})
		resp, text := b.send("POST /ui/services/web/plan", c.edit)
		if resp.StatusCode != c.status || !strings.Contains(text, c.partOfResponse) {
			t.Errorf("%v: %s %s", c, resp.Status, text)
		}
		for _, r := range b.daemon.taken() {
			if r.Method != http.MethodGet && r.URL.Path != routes.StackCheck.Path() {
				t.Errorf("the preview has sent %s %s", r.Method, r.URL)
			}
		}
	}
}
