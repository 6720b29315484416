package engineapi

import (
	"bytes"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"net/url"
	"testing"
	"time"

	dockerspec "github.com/moby/docker-image-spec/specs-go/v1"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/image"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal/node/runtime"
	"shoal/node/runtime/runtimetest"
)

// TestImageConfig: an image is shown with its volumes and its health check, also where docker-compose 1 looks.
func TestImageConfig(t *testing.T) {
	h := newHost(t)
	var packed bytes.Buffer
	config := dockerspec.DockerOCIImageConfig{}
	config.Entrypoint, config.ExposedPorts = []string{"/db"}, map[string]struct{}{"5432/tcp": {}}
	config.Volumes, config.Shell = map[string]struct{}{"/data": {}}, []string{"/bin/bash", "-c"}
	config.Healthcheck = &container.HealthConfig{Test: []string{"CMD", "/db", "ping"}, Interval: time.Second}
	if err := runtimetest.WriteImage(&packed, nil, config, "db:2"); err != nil {
		t.Fatal(err)
	}
	if code, text := h.send("POST", "/images/load", &packed); code != http.StatusOK {
		t.Fatalf("load: %d %s", code, text)
	}
	var image map[string]json.RawMessage
	h.call(http.MethodGet, "/images/db:2/json", &image)
	for _, field := range []string{"Config", "ContainerConfig"} {
		var c struct {
			Volumes, ExposedPorts map[string]struct{}
			Healthcheck           container.HealthConfig
			Shell                 []string
		}
		if err := json.Unmarshal(image[field], &c); err != nil {
			t.Fatal(err)
		}
		_, volume := c.Volumes["/data"]
		_, port := c.ExposedPorts["5432/tcp"]
		if string(image["VirtualSize"]) != string(image["Size"]) ||
			!bytes.Contains(image["RootFS"], []byte(`"Layers":["sha256:`)) ||
			!bytes.Contains(image["GraphDriver"], []byte(`"Data":{}`)) || len(image["Parent"]) == 0 {
			t.Errorf("scripts miss a field in %s", image)
		}
		if !volume || !port || c.Healthcheck.Interval != time.Second || len(c.Shell) != 2 {
			t.Errorf("%s is %s", field, image[field])
		}
	}
}

// TestPlatform: people write a platform in many ways. Only that of another machine is refused.
func TestPlatform(t *testing.T) {
	own := map[string][]string{
		"amd64": {"amd64", "x86_64", "x86-64", "AMD64"}, "arm64": {"arm64", "aarch64", "arm64/v8", "ARM64"},
	}
	for arch, names := range own {
		texts := []string{`{"os":"linux","architecture":"` + names[1] + `"}`}
		for _, name := range names {
			texts = append(texts, name, "linux/"+name, "Linux/"+name+" ")
		}
		for _, text := range texts {
			r := httptest.NewRequest(http.MethodPost, "/images/create?platform="+url.QueryEscape(text), nil)
			if err := checkPlatform(r); (err == nil) != (arch == goArch) {
				t.Errorf("%s on %s: %v", text, goArch, err)
			}
		}
	}
	for text, ok := range map[string]bool{"": true, "linux": true, "windows/" + goArch: false, "a/b/c/d": false} {
		r := httptest.NewRequest(http.MethodPost, "/images/create?platform="+url.QueryEscape(text), nil)
		if err := checkPlatform(r); (err == nil) != ok {
			t.Errorf("%q: %v", text, err)
		}
	}
}

// TestImagePlatform: an image that was built for another platform is shown with that one.
func TestImagePlatform(t *testing.T) {
	i := runtime.Image{Platform: ocispec.Platform{OS: "linux", Architecture: "s390x"}}
	if got := inspectedImageOf(i, image.Summary{}); got.Architecture != "s390x" {
		t.Errorf("architecture %q", got.Architecture)
	}
}
