package autoscale

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"shoal/control/api"
	"shoal/control/store"
)

// scalerOf returns a Scaler of a store that has the service, and a function that counts the commits.
func scalerOf(t *testing.T, s *api.Service) (*Scaler, func() uint64) {
	st, index := store.New(), uint64(0)
	propose := func(_ context.Context, ops []api.Op) error { index++; return st.Commit(index, time.Now(), ops) }
	s.ID, s.Spec.Name = "web", "web"
	if err := propose(t.Context(), []api.Op{api.Create(s)}); err != nil {
		t.Fatal(err)
	}
	return New(st, propose, slog.New(slog.DiscardHandler)), func() uint64 { return index - 1 }
}

func TestLoadsOfNodesAddUpUntilTheyAreStale(t *testing.T) {
	r := newRun(3, "shoal.scale=1..10", "shoal.scale.connections=10")
	s, commits := scalerOf(t, r.service)
	usage := []api.Usage{{ServiceID: "web", Tasks: 1, Connections: 25}}
	s.Report(r.now.Add(-staleAfter-time.Second), "silent", usage)
	s.Report(r.now, "a", usage)
	s.Report(r.now, "b", usage)
	s.Report(r.now, "b", usage)
	s.step(t.Context(), r.now)
	s.step(t.Context(), r.now.Add(period))
	if got := s.store.View().Service("web").Replicas(); got != 5 || commits() != 1 {
		t.Errorf("%d replicas after %d commits", got, commits())
	}
}

func TestAnswersOfPrometheus(t *testing.T) {
	const text = `sum(rate(x{a="&b=+%"}[1m]))`
	vector := func(series string) string {
		return `{"status":"success","data":{"resultType":"vector","result":[` + series + `]}}`
	}
	for body, problem := range map[string]string{
		vector(`{"metric":{},"value":[1.5,"40"]}`):                                "",
		`{"status":"success","data":{"resultType":"scalar","result":[1.5,"40"]}}`: "",
		vector(``): "or vector(0)",
		vector(`{"value":[1,"1"]},{"value":[1,"2"]}`):                     "several series",
		vector(`{"value":[1,"NaN"]}`):                                     "not a finite number",
		vector(`{"value":[1,"-1"]}`):                                      "not a finite number",
		vector(strings.Repeat(`{"value":[1,"1"]},`, answerMax)):           "larger than 65536 bytes",
		`{"status":"success","data":{"resultType":"matrix","result":[]}}`: "a matrix",
		`{"status":"error","error":"parse error\u001b"}`:                  "the query failed: parse error ",
		`<html>private</html>`:                                            "without a Prometheus response",
		"":                                                                "connection refused",
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path != "/prefix/api/v1/query" || r.FormValue("query") != text {
				t.Errorf("asked for %s", r.URL)
			}
			fmt.Fprint(w, body)
		}))
		if body == "" {
			server.Close()
		}
		r := newRun(2, "shoal.scale=1..10", "shoal.scale.query="+text, "shoal.scale.query.target=10",
			"shoal.scale.query.url="+server.URL+"/prefix/")
		s, commits := scalerOf(t, r.service)
		s.step(t.Context(), r.now)
		s.step(t.Context(), r.now.Add(period))
		server.Close()
		got, want := s.store.View().Service("web").Scaled, map[bool]uint64{true: 4, false: 2}[problem == ""]
		if got.Replicas != want || !strings.Contains(got.Problem, problem) || commits() != 1 {
			t.Errorf("%.80s: %+v after %d commits", body, got, commits())
		}
	}
}
