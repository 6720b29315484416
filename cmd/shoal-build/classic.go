package main

import (
	"context"
	"io"
	"net/http"
	"sync"
	"time"

	controlapi "github.com/moby/buildkit/api/services/control"
	"github.com/moby/buildkit/exporter/containerimage/exptypes"
	"github.com/moby/buildkit/identity"
	"google.golang.org/grpc/status"
)

// serveBuild serves POST /build. Clients without buildx use it: with version=2 for BuildKit's progress messages, and
// otherwise for the output of the classic builder.
func (e *engine) serveBuild(w http.ResponseWriter, r *http.Request) {
	q := r.URL.Query()
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	if id := q.Get("buildid"); id != "" {
		e.cancels.Store(id, cancel)
		defer e.cancels.Delete(id)
	}
	out := &progress{to: w, quiet: truth(q.Get("q")), buildkit: q.Get("version") == "2", told: map[string]bool{}}
	request, err := solveRequest(q, e.start.HostGateway)
	if err == nil {
		var end func()
		if end, err = e.connectSessions(ctx, r, request); err == nil {
			defer end()
		}
	}
	_, _ = io.Copy(io.Discard, r.Body) // docker-py reads no answer before it has sent all
	if err != nil {
		fail(w, http.StatusBadRequest, err)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	id, err := e.solve(ctx, request, out)
	if err != nil {
		out.failed(status.Convert(err).Message())
		return
	}
	out.finished(id, q["t"])
}

func (e *engine) serveCancel(_ http.ResponseWriter, r *http.Request) {
	if cancel, found := e.cancels.Load(r.URL.Query().Get("id")); found {
		cancel.(context.CancelFunc)()
	}
}

// solve builds, and returns the id of the image, "" if the request is for none.
func (e *engine) solve(ctx context.Context, request *controlapi.SolveRequest, out *progress) (string, error) {
	request.Ref = identity.NewID()
	api := e.client.ControlClient()
	watching, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	var watch sync.WaitGroup
	watch.Go(func() {
		news, err := api.Status(watching, &controlapi.StatusRequest{Ref: request.Ref})
		for err == nil { // the build has the error that matters
			var s *controlapi.StatusResponse
			if s, err = news.Recv(); err == nil {
				out.report(s)
			}
		}
	})
	result, err := api.Solve(ctx, request)
	// The last messages follow the answer, but none do if no build has begun.
	defer time.AfterFunc(3*time.Second, stop).Stop()
	watch.Wait()
	if err != nil {
		return "", err
	}
	return result.ExporterResponse[exptypes.ExporterImageDigestKey], nil
}
