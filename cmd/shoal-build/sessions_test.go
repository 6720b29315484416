package main

import (
	"archive/tar"
	"bytes"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	controlapi "github.com/moby/buildkit/api/services/control"
	"github.com/moby/buildkit/client"
	"github.com/moby/buildkit/exporter/containerimage/exptypes"
	"github.com/moby/buildkit/session"
	"github.com/moby/buildkit/session/auth"
	"github.com/moby/buildkit/session/filesync"
	"github.com/moby/buildkit/session/secrets"
	"github.com/moby/buildkit/session/secrets/secretsprovider"
	"github.com/moby/buildkit/solver/pb"
	"github.com/tonistiigi/fsutil"
	"google.golang.org/grpc"

	"shoal/node/builder/protocol"
	"shoal/test/framework/need"
)

// fakeSolver reads from sessions as BuildKit does. It returns what it has read in place of an image ID.
type fakeSolver struct {
	controlapi.UnimplementedControlServer
	sessions *session.Manager
	dir      string
}

func (s *fakeSolver) Solve(ctx context.Context, r *controlapi.SolveRequest) (*controlapi.SolveResponse, error) {
	if r.Session == "" {
		return nil, session.ErrNoActiveSessions
	}
	var found []string
	for _, name := range []string{"dockerfile", "context"} {
		text, err := s.readSource(ctx, r, name)
		if err != nil {
			return nil, err
		}
		found = append(found, name+"="+text)
	}
	for _, host := range []string{"first", "second"} {
		_, user, _, err := auth.CredentialsFunc(ctx, s.sessions, session.NewGroup(r.Session))(host)
		if err != nil {
			return nil, err
		}
		found = append(found, host+"="+user)
	}
	caller, err := s.sessions.Get(ctx, r.Session, false)
	if err != nil {
		return nil, err
	}
	if secret, err := secrets.GetSecret(ctx, caller, "token"); err == nil {
		found = append(found, string(secret))
	}
	result := map[string]string{exptypes.ExporterImageDigestKey: strings.Join(found, " ")}
	return &controlapi.SolveResponse{ExporterResponse: result}, nil
}

// readSource returns the URL of a remote context, or the content of the Dockerfile in a local source.
func (s *fakeSolver) readSource(ctx context.Context, r *controlapi.SolveRequest, name string) (string, error) {
	if url := r.FrontendAttrs["context"]; url != "" {
		return url, nil
	}
	id := r.Session
	if input := r.FrontendInputs[name]; input != nil {
		var op pb.Op
		if err := op.UnmarshalVT(input.Def[0]); err != nil {
			return "", err
		}
		source := op.GetSource()
		id, name = source.GetAttrs()[pb.AttrLocalSessionID], strings.TrimPrefix(source.GetIdentifier(), "local://")
	}
	caller, err := s.sessions.Get(ctx, id, false)
	if err != nil {
		return "", err
	}
	if err := filesync.FSSync(ctx, caller, filesync.FSSendRequestOpt{Name: name, DestDir: s.dir}); err != nil {
		return "", err
	}
	text, err := os.ReadFile(filepath.Join(s.dir, "Dockerfile"))
	return string(text), err
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func engineWithFakeSolver(t *testing.T) *engine {
	sessions, err := session.NewManager()
	must(t, err)
	e := &engine{start: protocol.Start{StateDir: t.TempDir()}, sessions: sessions, conns: newHandedConns()}
	server := grpc.NewServer()
	controlapi.RegisterControlServer(server, &fakeSolver{sessions: sessions, dir: t.TempDir()})
	go func() { _ = server.Serve(e.conns) }() // ends with Stop
	t.Cleanup(server.Stop)
	e.client, err = client.New(t.Context(), "", client.WithContextDialer(e.conns.dial))
	must(t, err)
	t.Cleanup(func() { must(t, e.client.Close()) })
	return e
}

// clientSession opens a session with the services, and returns its ID.
func clientSession(t *testing.T, e *engine, services []session.Attachable) string {
	s, err := session.NewSession(t.Context(), "")
	must(t, err)
	for _, service := range services {
		s.Allow(service)
	}
	go func() { // ends with the test
		_ = s.Run(t.Context(), func(ctx context.Context, _ string, meta map[string][]string) (net.Conn, error) {
			near, far := net.Pipe()
			go func() { _ = e.sessions.HandleConn(ctx, far, meta) }()
			return near, nil
		})
	}()
	return s.ID()
}

func TestBuildFindsContextAndCredentials(t *testing.T) {
	need.Root(t) // archives are unpacked in a chroot
	var body bytes.Buffer
	archive := tar.NewWriter(&body)
	must(t, archive.WriteHeader(&tar.Header{Name: "Dockerfile", Size: 4, Mode: 0o644}))
	_, err := archive.Write([]byte("body"))
	must(t, errors.Join(err, archive.Close()))
	dir := t.TempDir()
	must(t, os.WriteFile(filepath.Join(dir, "Dockerfile"), []byte("session"), 0o644))
	fs, err := fsutil.NewFS(dir)
	must(t, err)
	files := filesync.NewFSSyncProvider(filesync.StaticDirSource{"context": fs, "dockerfile": fs})
	login := &logins{byHost: map[string]login{"first": {Username: "session"}, "second": {Username: "session"}}}
	secret := secretsprovider.FromMap(map[string][]byte{"token": []byte("secret")})
	// dockerode uses the standard alphabet, in which this password contains + and /.
	header := base64.StdEncoding.EncodeToString([]byte(`{"first":{"username":"header","password":"~~~???"}}`))
	const fromBody, fromSession = "dockerfile=body context=body ", "dockerfile=session context=session "
	type services = []session.Attachable
	for _, tt := range []struct {
		name, query, header string
		body                []byte
		session             services
		want                string
	}{
		{"classic builder", "", header, body.Bytes(), nil, fromBody + "first=header second="},
		{"dockerode", "version=2", "", body.Bytes(), services{login}, fromBody + "first=session second=session"},
		{"dockerode with registryconfig", "version=2", header, body.Bytes(), services{login},
			fromBody + "first=header second=session"},
		{"no session", "version=2", header, body.Bytes(), nil, fromBody + "first=header second="},
		{"session with secrets", "version=2", header, body.Bytes(), services{login, secret},
			fromBody + "first=session second=session secret"},
		{"the body takes precedence", "version=2", "", body.Bytes(), services{files}, fromBody + "first= second="},
		{"Docker 20.10", "version=2&remote=client-session", "", nil, services{files, login},
			fromSession + "first=session second=session"},
		{"no body", "version=2", "", nil, services{files}, fromSession + "first= second="},
		{"URL without a session", "version=2&remote=url", header, nil, nil,
			"dockerfile=url context=url first=header second="},
	} {
		t.Run(tt.name, func(t *testing.T) {
			e, target := engineWithFakeSolver(t), "/build?"+tt.query
			if tt.session != nil {
				target += "&session=" + clientSession(t, e, tt.session)
			}
			r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, target, bytes.NewReader(tt.body))
			r.Header.Set("X-Registry-Config", tt.header)
			w := httptest.NewRecorder()
			e.serveBuild(w, r)
			if !strings.Contains(w.Body.String(), fmt.Sprintf(`"ID":%q`, tt.want)) {
				t.Errorf("the response is %d %s, want %q", w.Code, w.Body, tt.want)
			}
			if left, err := filepath.Glob(contextsDir(e.start) + "/*"); err != nil || len(left) > 0 {
				t.Errorf("the context was not removed: %v %v", left, err)
			}
		})
	}
}
