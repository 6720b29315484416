package main

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"sync"
	"time"

	controlapi "github.com/moby/buildkit/api/services/control"
	"github.com/moby/buildkit/exporter/containerimage/exptypes"
	"github.com/moby/buildkit/identity"
	"github.com/moby/buildkit/session"
	"github.com/moby/buildkit/session/filesync"
	"github.com/moby/buildkit/util/disk"
	archive "github.com/moby/go-archive"
	"github.com/moby/go-archive/chrootarchive"
	"github.com/moby/go-archive/compression"
	"github.com/tonistiigi/fsutil"
	"google.golang.org/grpc/status"
)

// serveBuild serves POST /build. Clients without buildx send the context as an archive (DOCKER_BUILDKIT=0, docker-py,
// Compose 1) or, with version=2, the id of a session that has it (DOCKER_BUILDKIT=1 before Docker 23).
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
	if err == nil && !out.buildkit {
		var end func()
		if request.Session, end, err = e.openSession(ctx, r); err == nil {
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

// openSession opens a session in place of a client that knows none, with its logins and the context that it sends.
// The caller calls end after the build.
func (e *engine) openSession(ctx context.Context, r *http.Request) (id string, end func(), err error) {
	logins, err := parseLogins(r.Header.Get("X-Registry-Config"))
	if err != nil {
		return "", nil, err
	}
	// With the key of an earlier session BuildKit would copy only files whose size or time differs, and archives may
	// have the same time for everything.
	s, err := session.NewSession(ctx, identity.NewID())
	if err != nil {
		return "", nil, err
	}
	s.Allow(logins)
	dir := contextsDir(e.start) + "/" + s.ID()
	remove := func() { _ = os.RemoveAll(dir) } // sweep removes what is left
	if r.URL.Query().Get("remote") == "" {
		files, err := unpack(r.Body, dir)
		if err != nil {
			remove()
			return "", nil, err
		}
		s.Allow(filesync.NewFSSyncProvider(filesync.StaticDirSource{"context": files, "dockerfile": files}))
	}
	go func() { // a session that fails lets the build fail
		_ = s.Run(ctx, func(ctx context.Context, _ string, meta map[string][]string) (net.Conn, error) {
			near, far := net.Pipe()
			go func() { _ = e.sessions.HandleConn(ctx, far, meta) }()
			return near, nil
		})
	}()
	return s.ID(), func() { _ = s.Close(); remove() }, nil
}

// unpack unpacks a context into a new directory, which nothing in the archive can leave. BuildKit needs room for a
// second copy, so the context may take half of what is free.
func unpack(body io.Reader, dir string) (fsutil.FS, error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}
	room, err := disk.GetDiskStat(dir)
	if err != nil {
		return nil, err
	}
	plain, err := compression.DecompressStream(body)
	if err != nil {
		return nil, fmt.Errorf("the build context is not a tar archive: %w", err)
	}
	defer plain.Close()
	bounded := &io.LimitedReader{R: plain, N: room.Available / 2}
	err = chrootarchive.UntarUncompressed(bounded, dir, &archive.TarOptions{NoLchown: true})
	if bounded.N <= 0 {
		return nil, fmt.Errorf("the build context exceeds %d MB, which is half of the node's free space: exclude "+
			"files with .dockerignore, or free space with docker system prune", room.Available/2/1e6)
	}
	if err != nil {
		return nil, fmt.Errorf("unpack the build context, which must be a tar archive: %w", err)
	}
	return fsutil.NewFS(dir)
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
