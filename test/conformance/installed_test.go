//go:build lab

package conformance

import (
	"archive/tar"
	"bytes"
	"cmp"
	"compress/gzip"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"strings"
	"sync"
	"testing"

	"github.com/docker/go-plugins-helpers/volume"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/rogpeppe/go-internal/testscript"
	"golang.org/x/sys/unix"
)

// pluginProgram is the path of the test's own program in the plugin that pluginimage makes. Its volumes are file
// systems of their own, so that they reach tasks only if the plugin's mounts appear on the node.
const pluginProgram = "/memory-shelf"

const pluginConfig = `{
	"description": "volumes in memory", "documentation": "", "entrypoint": ["` + pluginProgram + `"], "workdir": "",
	"interface": {"types": ["docker.%s/1.0"], "socket": "shelf.sock"}, "network": {"type": "host"},
	"propagatedMount": "/mnt/volumes", "mounts": null, "args": {"name": "", "settable": null, "value": null},
	"env": [{"name": "SIZE", "description": "of a volume", "settable": ["value"], "value": "1m"}],
	"linux": {"capabilities": ["CAP_SYS_ADMIN"], "devices": null, "allowAllDevices": false}
}`

func TestMain(m *testing.M) {
	if os.Args[0] == pluginProgram {
		s := &memoryShelf{shelf: shelf{dir: "/mnt/volumes"}, users: map[string]int{}}
		fmt.Fprintln(os.Stderr, volume.NewHandler(s).ServeUnix("shelf", 0))
		os.Exit(1)
	}
	os.Exit(m.Run())
}

// memoryShelf is a volume plugin that mounts a tmpfs for each volume that somebody uses.
type memoryShelf struct {
	shelf
	mu    sync.Mutex
	users map[string]int
}

func (s *memoryShelf) Mount(r *volume.MountRequest) (*volume.MountResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	at := s.path(r.Name)
	if s.users[r.Name] == 0 {
		if err := unix.Mount("shelf", at, "tmpfs", 0, "size="+os.Getenv("SIZE")); err != nil {
			return nil, err
		}
	}
	s.users[r.Name]++
	return &volume.MountResponse{Mountpoint: at}, nil
}

func (s *memoryShelf) Unmount(r *volume.UnmountRequest) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.users[r.Name]--; s.users[r.Name] > 0 {
		return nil
	}
	delete(s.users, r.Name)
	return unix.Unmount(s.path(r.Name), 0)
}

// pluginimage NAME:TAG [CAPABILITY] puts a plugin for volumes, or for something else, into the open registry.
func (s scripts) pluginimage(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) == 0 || len(args) > 2 {
		ts.Fatalf("usage: pluginimage NAME:TAG [CAPABILITY]")
	}
	repository, tag, _ := strings.Cut(args[0], ":")
	r := &registry{url: "http://" + ts.Getenv("REGISTRY"), repository: repository}
	r.connect(s.lab.Hosts()[0])
	layer, err := pluginLayer()
	ts.Check(err)
	capability := cmp.Or(strings.Join(args[1:], ""), "volumedriver")
	config := fmt.Appendf(nil, pluginConfig, capability)
	manifest := ocispec.Manifest{
		MediaType: "application/vnd.docker.distribution.manifest.v2+json",
		Config: ocispec.Descriptor{
			MediaType: "application/vnd.docker.plugin.v1+json", Digest: digest.FromBytes(config),
			Size: int64(len(config)),
		},
		Layers: []ocispec.Descriptor{{
			MediaType: "application/vnd.docker.image.rootfs.diff.tar.gzip", Digest: digest.FromBytes(layer),
			Size: int64(len(layer)),
		}},
	}
	manifest.SchemaVersion = 2
	ts.Check(r.blob(manifest.Config.Digest, config))
	ts.Check(r.blob(manifest.Layers[0].Digest, layer))
	raw, err := json.Marshal(manifest)
	ts.Check(err)
	ts.Check(r.call(http.MethodPut, r.at("manifests/"+tag), manifest.MediaType, raw, nil))
}

// pluginLayer has the running program as the only file.
func pluginLayer() ([]byte, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	program, err := os.ReadFile(self)
	if err != nil {
		return nil, err
	}
	var raw bytes.Buffer
	compressed, err := gzip.NewWriterLevel(&raw, gzip.BestSpeed)
	if err != nil {
		return nil, err
	}
	files := tar.NewWriter(compressed)
	err = files.WriteHeader(&tar.Header{
		Typeflag: tar.TypeReg, Name: strings.TrimPrefix(pluginProgram, "/"), Mode: 0o755, Size: int64(len(program)),
	})
	if err == nil {
		_, err = files.Write(program)
	}
	if err == nil {
		err = files.Close()
	}
	if err == nil {
		err = compressed.Close()
	}
	return raw.Bytes(), err
}
