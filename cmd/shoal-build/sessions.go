package main

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"slices"
	"time"

	controlapi "github.com/moby/buildkit/api/services/control"
	"github.com/moby/buildkit/client/llb"
	"github.com/moby/buildkit/identity"
	"github.com/moby/buildkit/session"
	"github.com/moby/buildkit/session/auth"
	"github.com/moby/buildkit/session/filesync"
	"github.com/moby/buildkit/solver/pb"
	"github.com/moby/buildkit/util/disk"
	archive "github.com/moby/go-archive"
	"github.com/moby/go-archive/chrootarchive"
	"github.com/moby/go-archive/compression"
	"github.com/tonistiigi/fsutil"
)

// sessionTimeout bounds the wait for the session that a request names. BuildKit waits equally long.
const sessionTimeout = 5 * time.Second

// sessionServices are the methods of a client's session that a build can use, apart from registry credentials.
var sessionServices = []string{
	"/moby.filesync.v1.FileSync/DiffCopy", "/moby.filesync.v1.FileSend/DiffCopy",
	"/moby.buildkit.secrets.v1.Secrets/GetSecret", "/moby.sshforward.v1.SSH/ForwardAgent",
	"/moby.upload.v1.Upload/Pull",
}

// connectSessions makes the context and the credentials of a POST /build available to BuildKit, which reads both only
// from sessions. The caller calls end after the build. Clients combine these sources:
//
//	Client                           Context   Credentials
//	classic builder                  body      X-Registry-Config
//	Docker 20.10 with BuildKit       session   session
//	dockerode with version=2         body      X-Registry-Config, session
//	Go client with version=2         body      X-Registry-Config, and no session
func (e *engine) connectSessions(
	ctx context.Context, r *http.Request, request *controlapi.SolveRequest,
) (end func(), err error) {
	q := r.URL.Query()
	buildkit, remote := q.Get("version") == "2", q.Get("remote")
	if buildkit && (remote == "client-session" || remote == "" && r.ContentLength == 0 && request.Session != "") {
		return func() {}, nil
	}
	logins, err := parseLogins(r.Header.Get("X-Registry-Config"))
	if err != nil {
		return nil, err
	}
	var body io.Reader
	if remote == "" {
		body = r.Body
	}
	// A build has one main session. The client's session stays the main session if it offers more than credentials.
	keepSession := false
	if buildkit && request.Session != "" {
		waiting, cancel := context.WithTimeout(ctx, sessionTimeout)
		defer cancel()
		client, err := e.sessions.Get(waiting, request.Session, false)
		if err != nil {
			return nil, fmt.Errorf("find the client's session, which POST /session must open first: %w", err)
		}
		logins.others = auth.NewAuthClient(client.Conn())
		keepSession = len(logins.byHost) == 0 || slices.ContainsFunc(sessionServices, client.Supports)
	}
	id, end, err := e.openSession(ctx, logins, body)
	if err != nil {
		return nil, err
	}
	if !keepSession {
		request.Session = id
	}
	if buildkit && body != nil {
		// As an input, the context can come from another session than the main session. BuildKit does not apply
		// .dockerignore to an input, and Docker does not apply it to an archive.
		files, err := llb.Local("context", llb.SessionID(id), llb.WithCustomName("[internal] load build context")).
			Marshal(ctx)
		if err != nil {
			end()
			return nil, fmt.Errorf("describe the build context: %w", err)
		}
		request.FrontendInputs = map[string]*pb.Definition{"context": files.ToPB(), "dockerfile": files.ToPB()}
	}
	return end, nil
}

// openSession opens a session that serves the credentials and, unless body is nil, the files of that archive.
func (e *engine) openSession(ctx context.Context, logins *logins, body io.Reader) (id string, end func(), err error) {
	// With the key of an earlier session BuildKit would copy only files whose size or time differs, and archives may
	// have the same time for everything.
	s, err := session.NewSession(ctx, identity.NewID())
	if err != nil {
		return "", nil, err
	}
	s.Allow(logins)
	dir := contextsDir(e.start) + "/" + s.ID()
	remove := func() { _ = os.RemoveAll(dir) } // sweep removes what is left
	if body != nil {
		files, err := unpack(body, dir)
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
