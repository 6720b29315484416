package containerd

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/containerd/containerd/v2/pkg/oci"
	"github.com/moby/moby/api/types/plugin"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/opencontainers/runtime-spec/specs-go"

	"shoal/control/api"
	"shoal/node/runtime"
)

// pluginRegistry serves manifests by tag and blobs by digest.
type pluginRegistry map[string][]byte

func (g pluginRegistry) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	raw, has := g[path.Base(r.URL.Path)]
	if !has {
		w.WriteHeader(http.StatusNotFound)
		return
	}
	if strings.Contains(r.URL.Path, "/manifests/") {
		w.Header().Set("Content-Type", ocispec.MediaTypeImageManifest)
	}
	w.Write(raw)
}

func (g pluginRegistry) put(kind string, raw []byte) ocispec.Descriptor {
	d := ocispec.Descriptor{MediaType: kind, Digest: digest.FromBytes(raw), Size: int64(len(raw))}
	g[d.Digest.String()] = raw
	return d
}

// add makes a plugin, or with another type of configuration an image, of layers with files.
func (g pluginRegistry) add(t *testing.T, tag, configType string, layers ...map[string]string) (last digest.Digest) {
	t.Helper()
	m := ocispec.Manifest{MediaType: ocispec.MediaTypeImageManifest}
	m.SchemaVersion = 2
	m.Config = g.put(configType, []byte(`{"entrypoint":["/shelf"],"interface":{"types":["docker.volumedriver/1.0"]}}`))
	for _, files := range layers {
		var raw bytes.Buffer
		w := tar.NewWriter(&raw)
		for name, content := range files {
			err := w.WriteHeader(&tar.Header{
				Typeflag: tar.TypeReg, Name: name, Mode: 0o755, Size: int64(len(content)), Uid: os.Getuid(),
				Gid: os.Getgid(),
			})
			if _, writeErr := w.Write([]byte(content)); err != nil || writeErr != nil {
				t.Fatal(err, writeErr)
			}
		}
		if err := w.Close(); err != nil {
			t.Fatal(err)
		}
		m.Layers = append(m.Layers, g.put(ocispec.MediaTypeImageLayer, raw.Bytes()))
		last = m.Layers[len(m.Layers)-1].Digest
	}
	raw, err := json.Marshal(m)
	if err != nil {
		t.Fatal(err)
	}
	g[tag] = raw
	g.put(m.MediaType, raw)
	return last
}

func TestPullPlugin(t *testing.T) {
	g := pluginRegistry{}
	server := httptest.NewServer(g)
	defer server.Close()
	repository := strings.TrimPrefix(server.URL, "http://") + "/team/shelf:"
	r := &Runtime{registries: newRegistries(func() Registries { return Registries{} })}
	g.add(t, "1", pluginConfigType, map[string]string{"shelf": "old", "gone": ""},
		map[string]string{"shelf": "new", ".wh.gone": ""})
	g.add(t, "image", ocispec.MediaTypeImageConfig)
	wrong := g.add(t, "wrong", pluginConfigType, map[string]string{"shelf": "right"})
	g[wrong.String()] = bytes.Replace(g[wrong.String()], []byte("right"), []byte("wrong"), 1)

	dir := filepath.Join(t.TempDir(), "files")
	if err := os.Mkdir(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	var progress bytes.Buffer
	refused := errors.New("refused")
	accept := func(*plugin.Config) error { return refused }
	pull := func(tag string) (runtime.Plugin, error) {
		return r.PullPlugin(t.Context(), runtime.PluginPull{
			Ref: repository + tag, Dir: dir, Progress: &progress, Accept: accept,
		})
	}
	if _, err := pull("1"); !errors.Is(err, refused) || progress.Len() > 0 {
		t.Errorf("a plugin that is refused: %v, %s", err, progress.String())
	}
	accept = func(*plugin.Config) error { return nil }
	got, err := pull("1")
	if err != nil || !slices.Equal(got.Config.Entrypoint, []string{"/shelf"}) ||
		got.Config.Interface.Types[0].Capability != "volumedriver" || got.Digest != digest.FromBytes(g["1"]).String() {
		t.Fatalf("plugin %+v %v", got, err)
	}
	if found, err := filepath.Glob(filepath.Join(dir, "..", "*", "*")); len(found) != 1 || err != nil {
		t.Errorf("files %q %v", found, err)
	}
	if raw, err := os.ReadFile(filepath.Join(dir, "shelf")); string(raw) != "new" || err != nil {
		t.Errorf("shelf has %q %v", raw, err)
	}
	if !strings.Contains(progress.String(), `"status":"Pulling from team/shelf","id":"1"`) {
		t.Errorf("progress %s", progress.String())
	}
	for tag, want := range map[string]struct {
		kind api.ErrorKind
		text string
	}{
		"image": {api.Invalid, "team/shelf:image is not a plugin: it is a container image"},
		"none":  {api.NotFound, "manifest unknown"},
		"wrong": {api.Unavailable, "does not match that digest"},
	} {
		_, err := pull(tag)
		if api.KindOf(err) != want.kind || err == nil || !strings.Contains(err.Error(), want.text) {
			t.Errorf("%s: %v (%s)", tag, err, api.KindOf(err))
		}
	}
}

// The files of a plugin are bounded, however well they are compressed.
func TestPluginSize(t *testing.T) {
	g := pluginRegistry{}
	server := httptest.NewServer(g)
	defer server.Close()
	name := strings.TrimPrefix(server.URL, "http://") + "/team/shelf:1"
	r := &Runtime{registries: newRegistries(func() Registries { return Registries{} })}
	g.add(t, "1", pluginConfigType, map[string]string{"zeros": strings.Repeat("0", 1<<20)})
	found, err := r.findPlugin(t.Context(), name, "")
	if err != nil {
		t.Fatal(err)
	}
	layer := found.layers[0]
	var packed bytes.Buffer
	w := gzip.NewWriter(&packed)
	if _, err := w.Write(g[layer.Digest.String()]); err != nil || w.Close() != nil {
		t.Fatal(err)
	}
	layers := []ocispec.Descriptor{layer, g.put(ocispec.MediaTypeImageLayerGzip, packed.Bytes())}
	for _, layer := range layers {
		found.room = 1 << 20 // the archive has a header too
		if err := found.unpack(t.Context(), layer, t.TempDir()); !errors.Is(err, errNoRoom) {
			t.Errorf("%s of %d bytes: %v", layer.MediaType, layer.Size, err)
		}
		found.room = 2 << 20
		if err := found.unpack(t.Context(), layer, t.TempDir()); err != nil {
			t.Error(err)
		}
	}
}

func TestGrant(t *testing.T) {
	s := &oci.Spec{Linux: &specs.Linux{Namespaces: []specs.LinuxNamespace{
		{Type: specs.PIDNamespace}, {Type: specs.IPCNamespace}, {Type: specs.NetworkNamespace, Path: "/of/the/node"},
	}}}
	if err := grant(t.Context(), s, nil); err != nil || len(s.Linux.Namespaces) != 3 {
		t.Errorf("without access: %+v %v", s.Linux, err)
	}
	all := &runtime.Access{
		HostPID: true, HostIPC: true, NewNetwork: true, AllDevices: true, Devices: []string{"/dev/null"},
	}
	if err := grant(t.Context(), s, all); err != nil {
		t.Fatal(err)
	}
	if !slices.Equal(s.Linux.Namespaces, []specs.LinuxNamespace{{Type: specs.NetworkNamespace}}) ||
		len(s.Linux.Devices) != 1 || !s.Linux.Resources.Devices[0].Allow {
		t.Errorf("with access: %+v", s.Linux)
	}
	missing := &runtime.Access{Devices: []string{"/dev/no-such"}}
	if err := grant(t.Context(), s, missing); api.KindOf(err) != api.Invalid {
		t.Errorf("a device that is not there: %v", err)
	}
}
