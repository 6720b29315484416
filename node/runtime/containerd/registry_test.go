package containerd

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httptrace"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/pkg/authconfig"
	registrytypes "github.com/moby/moby/api/types/registry"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal/control/api"
	"shoal/node/runtime"
)

// smallRegistry serves the manifest list of team/app:v1 to the user anna. It notes who asked.
type smallRegistry struct {
	list  []byte
	users []string
}

func newSmallRegistry(t *testing.T) *smallRegistry {
	t.Helper()
	amd := ocispec.Platform{Architecture: "amd64", OS: "linux"}
	odd := ocispec.Platform{Architecture: unknownPlatform, OS: unknownPlatform}
	index := ocispec.Index{MediaType: ocispec.MediaTypeImageIndex, Manifests: []ocispec.Descriptor{
		{Digest: digest.FromString("a"), Platform: &amd}, {Digest: digest.FromString("b"), Platform: &odd}}}
	index.SchemaVersion = 2
	raw, err := json.Marshal(index)
	if err != nil {
		t.Fatal(err)
	}
	return &smallRegistry{list: raw}
}

func (s *smallRegistry) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	user, password, _ := r.BasicAuth()
	s.users = append(s.users, user)
	switch {
	case user != "anna" || password != "secret":
		w.Header().Set("WWW-Authenticate", `Basic realm="test"`)
		w.WriteHeader(http.StatusUnauthorized)
	case r.URL.Path == "/v2/":
	case strings.HasPrefix(r.URL.Path, "/v2/team/app/manifests/") || strings.HasPrefix(r.URL.Path, "/v2/library/app/"):
		w.Header().Set("Content-Type", ocispec.MediaTypeImageIndex)
		w.Header().Set("Docker-Content-Digest", digest.FromBytes(s.list).String())
		_, _ = w.Write(s.list) // a client that is gone needs no answer
	default:
		w.WriteHeader(http.StatusNotFound)
	}
}

// registryBench is a runtime without containerd whose requests to the named registries reach the servers.
type registryBench struct {
	*testing.T
	r       *Runtime
	servers map[string]*httptest.Server
	dir     string
}

func newRegistryBench(t *testing.T, settings Registries) *registryBench {
	b := &registryBench{T: t, servers: map[string]*httptest.Server{}, dir: t.TempDir()}
	g := newRegistries(func() Registries { return settings })
	g.dirs = []string{filepath.Join(b.dir, "none"), b.dir}
	g.dial = func(ctx context.Context, network, address string) (net.Conn, error) {
		if s := b.servers[address]; s != nil {
			address = s.Listener.Addr().String()
		} else {
			return nil, &net.OpError{Op: "dial", Net: network, Err: errors.New("connection refused")}
		}
		return new(net.Dialer).DialContext(ctx, network, address)
	}
	b.r = &Runtime{registries: g, ctx: t.Context()}
	b.r.cfg.Namespace = "test"
	return b
}

// serve makes a server answer at an address, with the certificate of httptest: it is for example.com and its hosts.
func (b *registryBench) serve(address string, h http.Handler, encrypted bool) *httptest.Server {
	s := httptest.NewUnstartedServer(h)
	if s.Start(); encrypted {
		s.Close()
		s = httptest.NewTLSServer(h)
	}
	b.Cleanup(s.Close)
	b.servers[address] = s
	return s
}

// trust puts the server's certificate where people put it.
func (b *registryBench) trust(host string, s *httptest.Server) {
	b.Helper()
	dir := filepath.Join(b.dir, host)
	raw := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw})
	if err := errors.Join(os.MkdirAll(dir, 0o755), os.WriteFile(filepath.Join(dir, "ca.crt"), raw, 0o644)); err != nil {
		b.Fatal(err)
	}
}

func header(t *testing.T, config registrytypes.AuthConfig) string {
	t.Helper()
	auth, err := authconfig.Encode(config)
	if err != nil {
		t.Fatal(err)
	}
	return auth
}

func anna(server string) registrytypes.AuthConfig {
	return registrytypes.AuthConfig{Username: "anna", Password: "secret", ServerAddress: server}
}

func TestResolveWithTLSAndLogin(t *testing.T) {
	const host = "r.example.com:5000"
	b, s := newRegistryBench(t, Registries{}), newSmallRegistry(t)
	server := b.serve(host, s, true)
	_, err := b.r.Resolve(t.Context(), host+"/team/app:v1", header(t, anna("")))
	if err == nil || !strings.Contains(err.Error(), "certificate signed by unknown authority") || len(s.users) > 0 {
		t.Errorf("with a certificate that nobody trusts: %v, asked %v", err, s.users)
	}
	b.trust(host, server)
	got, err := b.r.Resolve(t.Context(), host+"/team/app:v1", header(t, anna("")))
	if err != nil || got.Descriptor.Digest != digest.FromBytes(s.list) ||
		len(got.Platforms) != 1 || got.Platforms[0].Architecture != "amd64" {
		t.Errorf("got %+v, %v", got, err)
	}
	_, err = b.r.Resolve(t.Context(), host+"/team/app:v1", header(t, anna("https://other.example.com/v1/")))
	if !errdefs.IsNotFound(err) || !strings.Contains(err.Error(), "pull access denied for "+host+"/team/app") {
		t.Errorf("with credentials for another registry: %v", err)
	}
}

func TestLogin(t *testing.T) {
	const host = "r.example.com:5000"
	b := newRegistryBench(t, Registries{})
	b.trust(host, b.serve(host, newSmallRegistry(t), true))
	if token, err := b.r.Login(t.Context(), anna(host)); err != nil || token != "" {
		t.Errorf("%q, %v", token, err)
	}
	wrong := anna(host)
	wrong.Password = "guess"
	if _, err := b.r.Login(t.Context(), wrong); api.KindOf(err) != api.Unauthorized ||
		err.Error() != "login attempt to https://r.example.com:5000/v2/ failed with status: 401 Unauthorized" {
		t.Errorf("a wrong password: %v", err)
	}
	if _, err := b.r.Login(t.Context(), anna("none.example.com")); api.KindOf(err) != api.Unavailable ||
		!strings.Contains(err.Error(), "registry none.example.com cannot be reached") {
		t.Errorf("a registry that is away: %v", err)
	}
}

func TestLoginGivesAToken(t *testing.T) {
	b := newRegistryBench(t, Registries{Insecure: []string{"r.example.com:5000"}})
	b.serve("r.example.com:5000", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Path == "/token" && r.FormValue("password") == "secret" && r.FormValue("access_type") == "offline":
			_, _ = w.Write([]byte(`{"access_token": "short", "refresh_token": "long"}`))
		case r.Header.Get("Authorization") != "Bearer short":
			w.Header().Set("WWW-Authenticate", `Bearer realm="https://r.example.com:5000/token",service="test"`)
			w.WriteHeader(http.StatusUnauthorized)
		}
	}), false)
	if token, err := b.r.Login(t.Context(), anna("r.example.com:5000")); err != nil || token != "long" {
		t.Errorf("%q, %v", token, err)
	}
}

// TestMirror: a mirror is asked first and gets no credentials; the registry itself is asked if the mirror refuses.
func TestMirror(t *testing.T) {
	b := newRegistryBench(t, Registries{
		Mirrors:  []string{"https://mirror.example.com:5000"},
		Insecure: []string{"mirror.example.com:5000", dockerHubHost},
	})
	mirror, hub := newSmallRegistry(t), newSmallRegistry(t)
	b.serve("mirror.example.com:5000", mirror, true)
	b.serve(dockerHubHost+":443", hub, true)
	got, err := b.r.Resolve(t.Context(), "app", header(t, anna("https://index.docker.io/v1/")))
	if err != nil || got.Descriptor.Digest == "" || len(mirror.users) == 0 || slices.Contains(mirror.users, "anna") ||
		!slices.Contains(hub.users, "anna") {
		t.Errorf("%+v, %v; the mirror was asked by %q, the registry by %q", got, err, mirror.users, hub.users)
	}
}

func TestRegistryThatIsDown(t *testing.T) {
	b := newRegistryBench(t, Registries{})
	_, err := b.r.Resolve(t.Context(), "r.example.com/app", "")
	if err == nil || !strings.Contains(err.Error(), "registry r.example.com cannot be reached") {
		t.Errorf("%v", err)
	}
	_, err = b.r.Resolve(runtime.InHurry(t.Context()), "r.example.com/app", "")
	if api.KindOf(err) != api.Unavailable || !strings.Contains(err.Error(), "was unreachable a moment ago") {
		t.Errorf("asked again: %v", err)
	}
}

// TestHurriedDial: the look-up of a registry's address may take long, but a registry that accepts no connection is
// given up early, and counts as unreachable.
func TestHurriedDial(t *testing.T) {
	for _, tt := range []struct {
		lookup, connect time.Duration
		ok              bool
	}{
		{20 * time.Second, time.Second, true}, {0, 2 * hurriedConnect, false},
		{20 * time.Second, 2 * hurriedConnect, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			g := newRegistries(nil)
			g.dial = func(ctx context.Context, _, address string) (net.Conn, error) {
				time.Sleep(tt.lookup)
				httptrace.ContextClientTrace(ctx).ConnectStart("tcp", address)
				select {
				case <-time.After(tt.connect):
					return &net.TCPConn{}, nil
				case <-ctx.Done():
					return nil, &net.OpError{Op: "dial", Err: ctx.Err()}
				}
			}
			begin := time.Now()
			_, err := g.dialHurried(t.Context(), "tcp", "r.test:443")
			want := tt.lookup + min(tt.connect, hurriedConnect)
			if took := time.Since(begin); (err == nil) != tt.ok || took != want {
				t.Errorf("%+v: %v after %v, want %v", tt, err, took, want)
			}
			g.note("r.test", err)
			if down, _ := g.isDown("r.test"); down == tt.ok {
				t.Errorf("%+v: it counts as unreachable: %t", tt, down)
			}
		})
	}
}

func TestDownRegistriesAreForgotten(t *testing.T) {
	g := newRegistries(nil)
	refused := &net.OpError{Op: "dial", Err: errors.New("refused")}
	g.note("a", refused)
	if down, stale := g.isDown("a"); !down || stale {
		t.Error("an unreachable registry is asked again at once")
	}
	g.note("a", errors.New("no such tag"))
	if down, _ := g.isDown("a"); down {
		t.Error("a registry that answers is down")
	}
	for i := range maxDown + 1 {
		g.note(string(rune('a'+i)), refused)
	}
	if len(g.down) > maxDown {
		t.Errorf("%d registries are remembered", len(g.down))
	}
}

func TestParseCredentials(t *testing.T) {
	token := registrytypes.AuthConfig{IdentityToken: "long", ServerAddress: "http://r.test/v1/"}
	for _, tt := range []struct {
		config                      registrytypes.AuthConfig
		image, host, user, password string
	}{
		{anna(""), "r.test/app", "r.test", "anna", "secret"},
		{anna(""), "app", dockerHubHost, "anna", "secret"},
		{anna("https://index.docker.io/v1/"), "r.test/app", dockerHubHost, "anna", "secret"},
		{anna("r.test"), "other.test/app", "other.test", "", ""},
		{token, "r.test/app", "r.test", "", "long"},
	} {
		c, err := parseCredentials(header(t, tt.config), tt.image)
		if err != nil {
			t.Fatal(err)
		}
		if user, password, _ := c.secret(tt.host); user != tt.user || password != tt.password {
			t.Errorf("%+v for %s: %q %q", tt.config, tt.image, user, password)
		}
	}
	for _, bad := range []string{"?", base64.URLEncoding.EncodeToString([]byte("{"))} {
		if _, err := parseCredentials(bad, "app"); !errdefs.IsInvalidArgument(err) {
			t.Errorf("%q: %v", bad, err)
		}
	}
}

// TestTimeoutIsNotRetried checks that a node without DNS or without a route to the registry waits only once.
func TestTimeoutIsNotRetried(t *testing.T) {
	for _, timeout := range []error{&net.DNSError{IsTimeout: true}, os.ErrDeadlineExceeded} {
		g, dials := newRegistries(func() Registries { return Registries{} }), 0
		g.dirs, g.dial = nil, func(context.Context, string, string) (net.Conn, error) {
			dials++
			return nil, &net.OpError{Op: "dial", Err: timeout}
		}
		const image = "registry.example/team/app:v1"
		resolver, err := g.resolver(image, "", false)
		if err != nil {
			t.Fatal(err)
		}
		_, _, err = resolver.Resolve(t.Context(), image)
		message := pullError(image, err).Error()
		if dials != 1 || !runtime.TimedOut(err) || !strings.Contains(message, "cannot be reached") {
			t.Errorf("%T: %d attempts, %v", timeout, dials, err)
		}
	}
}
