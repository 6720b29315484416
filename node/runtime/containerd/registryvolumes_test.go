package containerd

import (
	"bytes"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"testing"
	"time"

	"github.com/containerd/platforms"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

func TestRegistryVolumes(t *testing.T) {
	blobs := map[string]ocispec.Descriptor{}
	put := func(mediaType string, content any) ocispec.Descriptor {
		raw, err := json.Marshal(content)
		if err != nil {
			t.Fatal(err)
		}
		d := ocispec.Descriptor{MediaType: mediaType, Digest: digest.FromBytes(raw), Size: int64(len(raw))}
		blobs[d.Digest.String()] = ocispec.Descriptor{MediaType: mediaType, Data: raw}
		return d
	}
	image := func(volume string, platform ocispec.Platform) ocispec.Descriptor {
		config := ocispec.Image{Config: ocispec.ImageConfig{Volumes: map[string]struct{}{volume: {}}}}
		d := put(ocispec.MediaTypeImageManifest, ocispec.Manifest{Config: put(ocispec.MediaTypeImageConfig, config)})
		d.Platform = &platform
		return d
	}
	index := func(manifests ...ocispec.Descriptor) ocispec.Descriptor {
		return put(ocispec.MediaTypeImageIndex, ocispec.Index{Manifests: manifests})
	}
	own := image("/own", platforms.DefaultSpec())
	other := image("/other", ocispec.Platform{OS: "linux", Architecture: "s390x"})
	cases := map[digest.Digest]string{own.Digest: "/own", index(other, own).Digest: "/own",
		index(other).Digest: "/other"}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		blob, found := blobs[path.Base(r.URL.Path)]
		if !found {
			http.NotFound(w, r)
			return
		}
		w.Header().Set("Content-Type", blob.MediaType)
		http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(blob.Data))
	}))
	defer server.Close()
	r := &Runtime{registries: newRegistries(func() Registries { return Registries{} })}
	for target, want := range cases {
		got, err := r.RegistryVolumes(t.Context(), server.Listener.Addr().String()+"/db:1@"+target.String(), "")
		if err != nil || !slices.Equal(got, []string{want}) {
			t.Errorf("got %q, %v, want %s", got, err, want)
		}
	}
}
