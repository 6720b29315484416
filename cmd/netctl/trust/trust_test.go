package trust

import (
	"archive/tar"
	"bytes"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/distribution/reference"
	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/config"
	"github.com/docker/cli/cli/config/configfile"
	"github.com/docker/cli/cli/config/types"
	"github.com/opencontainers/go-digest"
	notary "github.com/theupdateframework/notary/client"
)

var signedDigest = digest.FromString("signed")

// offlineClient returns a client that knows the signed tags of app, and can contact no server.
func offlineClient(t *testing.T) *Client {
	t.Setenv("DOCKER_CONTENT_TRUST_SERVER", "none")
	return &Client{signed: map[string]map[string]digest.Digest{"app": {"1": signedDigest, "latest": signedDigest}}}
}

func TestEveryFromIsVerified(t *testing.T) {
	pinned, other := "app@"+signedDigest.String(), "@"+digest.FromString("other").String()
	for _, form := range []string{
		"FROM %s", "from\t%s as a\r\n", "\ufeffFROM %s\n", "\u00a0 FROM %s\n", "FROM --platform=$P %s AS a\n",
		"FROM %s \\\n AS a\n", "FROM scratch AS Base\nFROM base\nFROM %s\nFROM app" + other, "FROM %s AS app\n",
	} {
		for image, signed := range map[string]bool{
			"app": true, "app:1": true, "app:1" + other: true, "app:2": false, "unknown": false, "$BASE": false,
			"app\\\n:2": false, "\\\n app:2": false,
		} {
			dockerfile := fmt.Sprintf(form, image)
			got, err := offlineClient(t).rewriteDockerfile(t.Context(), strings.NewReader(dockerfile))
			want := strings.ReplaceAll(fmt.Sprintf(form, pinned), "\t", " ")
			if signed != (err == nil) || signed && got != want {
				t.Errorf("%q: got %q and %v", dockerfile, got, err)
			}
		}
	}
	for _, dockerfile := range []string{"FROM\\\n app:2", "# escape=`\nFROM`\n app:2", "FROM --platform=a\\\n app:2"} {
		if got, err := offlineClient(t).rewriteDockerfile(t.Context(), strings.NewReader(dockerfile)); err == nil {
			t.Errorf("%q: got %q, want an error", dockerfile, got)
		}
	}
}

func TestContextNeedsItsDockerfile(t *testing.T) {
	for _, tt := range []struct {
		header tar.Header
		valid  bool
	}{
		{tar.Header{Name: "Dockerfile", Size: 8}, true},
		{tar.Header{Name: "./Dockerfile", Size: 8}, true},
		{tar.Header{Name: "dockerfile", Size: 8}, false},
		{tar.Header{Name: "Dockerfile", Typeflag: tar.TypeSymlink, Linkname: "other"}, false},
	} {
		var in, out bytes.Buffer
		archive := tar.NewWriter(&in)
		err := archive.WriteHeader(&tt.header)
		_, err2 := io.WriteString(archive, "FROM app"[:tt.header.Size])
		if err := errors.Join(err, err2, archive.Close()); err != nil {
			t.Fatal(err)
		}
		err = offlineClient(t).rewriteContext(t.Context(), &out, &in, "Dockerfile")
		if tt.valid != (err == nil) || tt.valid != strings.Contains(out.String(), signedDigest.String()) {
			t.Errorf("%s: got %v", tt.header.Name, err)
		}
	}
}

type fakeCLI struct {
	command.Cli
	file *configfile.ConfigFile
}

func (f fakeCLI) ConfigFile() *configfile.ConfigFile { return f.file }

// TestAuthentication uses a server that reports missing trust data only to an authenticated client.
func TestAuthentication(t *testing.T) {
	const registry = "192.0.2.1" // only a name: no request is sent to a registry
	var challenge string
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, password, _ := r.BasicAuth()
		known := password == "secret" || r.FormValue("refresh_token") == "secret"
		switch {
		case r.URL.Path == "/token" && known && r.FormValue("scope") == "repository:"+registry+"/app:pull":
			field := map[string]string{"GET": "token", "POST": "access_token"}[r.Method]
			fmt.Fprintf(w, `{%q:"granted"}`, field)
		case r.Header.Get("Authorization") == "Bearer granted" || known && strings.HasPrefix(challenge, "Basic"):
			w.WriteHeader(http.StatusNotFound)
		default:
			w.Header().Set("WWW-Authenticate", challenge)
			w.WriteHeader(http.StatusUnauthorized)
		}
	}))
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	defer server.Close()
	t.Setenv("DOCKER_CONTENT_TRUST_SERVER", server.URL)
	config.SetDir(t.TempDir())
	image, err := reference.ParseNormalizedNamed(registry + "/app")
	if err != nil {
		t.Fatal(err)
	}
	list := func(credentials types.AuthConfig) error {
		docker, err := command.NewDockerCli()
		if err != nil {
			t.Fatal(err)
		}
		file := &configfile.ConfigFile{AuthConfigs: map[string]types.AuthConfig{registry: credentials}}
		_, err = signedTags(t.Context(), fakeCLI{docker, file}, image)
		return err
	}
	password := types.AuthConfig{Username: "user", Password: "secret"}
	if err := list(password); err == nil || !strings.Contains(withAdvice(err, "").Error(), "ca.crt") {
		t.Errorf("without the CA: got %v", err)
	}
	dir := filepath.Join(config.Dir(), "tls", server.Listener.Addr().String())
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	if err := errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(filepath.Join(dir, "ca.crt"), ca, 0o600)); err != nil {
		t.Fatal(err)
	}
	bearer := `Bearer realm="` + server.URL + `/token",service="notary"`
	for _, tt := range []struct {
		challenge   string
		credentials types.AuthConfig
		accepted    bool
	}{
		{bearer, password, true},
		{bearer, types.AuthConfig{Username: "user", IdentityToken: "secret"}, true},
		{bearer, types.AuthConfig{}, false},
		{`Basic realm="notary"`, password, true},
		{`Basic realm="notary"`, types.AuthConfig{}, false},
	} {
		challenge = tt.challenge
		if err := list(tt.credentials); err == nil || errors.As(err, new(notary.ErrRepositoryNotExist)) != tt.accepted {
			t.Errorf("%s with %+v: got %v", challenge, tt.credentials, err)
		}
	}
}
