//go:build lab

package containerd

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	registrytypes "github.com/moby/moby/api/types/registry"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sync/errgroup"

	"shoal/node/runtime/runtimetest"
)

// imageRegistry serves one image under team/app:v1, and only to the user anna.
type imageRegistry struct {
	blobs    map[string][]byte
	manifest []byte
	auth     string

	mu      sync.Mutex
	asked   int
	fetched map[string]int // blobs, by how often each was sent
}

func sum(raw []byte) string {
	s := sha256.Sum256(raw)
	return "sha256:" + hex.EncodeToString(s[:])
}

func newRegistry(t *testing.T) (*imageRegistry, string) {
	t.Helper()
	g := &imageRegistry{blobs: map[string][]byte{}, fetched: map[string]int{},
		auth: "Basic " + base64.StdEncoding.EncodeToString([]byte("anna:secret"))}
	manifest := ocispec.Manifest{MediaType: ocispec.MediaTypeImageManifest}
	manifest.SchemaVersion = 2
	for files := tar.NewReader(runtimetest.Archive(t, "x:1")); ; {
		header, err := files.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		raw, readErr := io.ReadAll(files)
		if err != nil || readErr != nil {
			t.Fatal(err, readErr)
		}
		d := ocispec.Descriptor{Size: int64(len(raw)), Digest: digest.FromBytes(raw)}
		switch {
		case filepath.Base(header.Name) == "layer.tar":
			d.MediaType = ocispec.MediaTypeImageLayer
			manifest.Layers = append(manifest.Layers, d)
		case header.Name != "manifest.json":
			d.MediaType = ocispec.MediaTypeImageConfig
			manifest.Config = d
		}
		g.blobs[sum(raw)] = raw
	}
	var err error
	if g.manifest, err = json.Marshal(manifest); err != nil {
		t.Fatal(err)
	}
	server := httptest.NewServer(g)
	t.Cleanup(server.Close)
	return g, strings.TrimPrefix(server.URL, "http://")
}

func (g *imageRegistry) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	g.mu.Lock()
	g.asked++
	g.mu.Unlock()
	if r.Header.Get("Authorization") != g.auth {
		w.Header().Set("WWW-Authenticate", `Basic realm="test"`)
		w.WriteHeader(http.StatusUnauthorized)
		return
	}
	name := r.URL.Path[strings.LastIndexByte(r.URL.Path, '/')+1:]
	raw, found := g.blobs[name]
	if strings.Contains(r.URL.Path, "/manifests/") && (name == "v1" || name == sum(g.manifest)) {
		raw, found = g.manifest, true
		w.Header().Set("Content-Type", ocispec.MediaTypeImageManifest)
	}
	if !found || !strings.HasPrefix(r.URL.Path, "/v2/team/app/") {
		w.WriteHeader(http.StatusNotFound)
		return
	}
	if strings.Contains(r.URL.Path, "/blobs/") && r.Method == http.MethodGet {
		g.mu.Lock()
		g.fetched[name]++
		g.mu.Unlock()
	}
	w.Header().Set("Docker-Content-Digest", sum(raw))
	http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(raw))
}

func TestPull(t *testing.T) {
	b := newBench(t)
	g, host := newRegistry(t)
	ref := host + "/team/app:v1"
	auth := base64.URLEncoding.EncodeToString([]byte(`{"username":"anna","password":"secret"}`))
	// If the node had the same layer from another image, there would be nothing to fetch.
	b.must(b.r.RemoveImage(b.ctx(), runtimetest.Image))
	var progress bytes.Buffer
	image, err := b.r.Pull(b.ctx(), ref, auth, &progress)
	b.must(err)
	if image.Name != ref || image.Digest != sum(g.manifest) {
		t.Errorf("pulled %+v", image)
	}
	for _, text := range []string{`"Pulling from team/app","id":"v1"`, `"Pull complete"`, "Digest: " + image.Digest,
		"Downloaded newer image for " + ref} {
		if !strings.Contains(progress.String(), text) {
			t.Errorf("no %s in %s", text, &progress)
		}
	}
	c := b.spec("exit", "6")
	c.Image = ref
	if status, _ := b.output(c); status.ExitCode != 6 {
		t.Errorf("end: %+v", status)
	}
	before := g.asked
	if _, err := b.r.EnsureImage(b.ctx(), ref+"@"+image.Digest, auth); err != nil || g.asked != before {
		t.Errorf("a pinned image that is here: %v, asked %d times", err, g.asked-before)
	}
	if _, err := b.r.EnsureImage(b.ctx(), ref, ""); err != nil {
		t.Errorf("an image that is here and refused there: %v", err)
	}
	progress.Reset()
	for missing, text := range map[string]string{
		host + "/team/app:v9": "manifest for " + host + "/team/app:v9 not found",
		host + "/team/none":   "manifest for " + host + "/team/none:latest not found",
	} {
		if _, err := b.r.Pull(b.ctx(), missing, auth, &progress); !errdefs.IsNotFound(err) ||
			!strings.Contains(err.Error(), text) {
			t.Errorf("%s: %v", missing, err)
		}
	}
	_, err = b.r.Pull(b.ctx(), host+"/team/secret", "", &progress)
	if !errdefs.IsNotFound(err) || !strings.Contains(fmt.Sprint(err), "pull access denied for "+host+"/team/secret") {
		t.Errorf("without a password: %v", err)
	}
	if progress.Len() > 0 { // the API would have answered 200
		t.Errorf("pulls that the registry refused have written %s", &progress)
	}
}

// TestPulledOnce: tasks that start at the same time share one pull, also if they belong to services with credentials of
// their own.
func TestPulledOnce(t *testing.T) {
	b := newBench(t)
	g, host := newRegistry(t)
	b.must(b.r.RemoveImage(b.ctx(), runtimetest.Image))
	var tasks errgroup.Group
	for i := range 12 {
		auth := header(t, registrytypes.AuthConfig{Username: "anna", Password: "secret", Auth: strconv.Itoa(i % 2)})
		tasks.Go(func() error {
			_, err := b.r.EnsureImage(b.ctx(), host+"/team/app:v1", auth)
			return err
		})
	}
	b.must(tasks.Wait())
	for blob, times := range g.fetched {
		if times != 1 {
			t.Errorf("%s was sent %d times", blob, times)
		}
	}
	if len(g.fetched) == 0 {
		t.Error("nothing was sent")
	}
}

func TestUnreachableRegistryIsAskedOnce(t *testing.T) {
	b := newBench(t)
	const ref = "127.0.0.1:1/app:v1"
	b.must(b.r.Tag(b.ctx(), runtimetest.Image, ref))
	for range 3 {
		image, err := b.r.EnsureImage(b.ctx(), ref, "")
		if err != nil || image.Name != ref {
			t.Errorf("%+v %v", image, err)
		}
	}
	if down, _ := b.r.registries.isDown("127.0.0.1:1"); !down {
		t.Error("it is not remembered as unreachable")
	}
}
