//go:build lab

package conformance

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal/overlay/netns"
	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
	"shoal/test/framework/need"
)

// registryPort is where the open registry listens on h1: at the loopback address, where none needs TLS.
const registryPort = "5000"

const registryConfig = `version: 0.1
log: {level: error}
storage: {filesystem: {rootdirectory: %s}}
http: {addr: "%s"%s}
%s`

// registry is a registry on h1, and a client of it in that host's network namespace.
type registry struct {
	client         http.Client
	url            string // with the scheme
	repository     string
	user, password string
}

// start runs Debian's registry at an address of h1 and puts the sample image in as team/whoami:v1. more has
// further lines of its configuration, encryption what its http section has about TLS.
func (r *registry) start(t *testing.T, l *lab.Lab, address, encryption, more string) {
	t.Helper()
	program, err := exec.LookPath("docker-registry")
	need.Feature(t, "docker-registry", err)
	dir := t.TempDir()
	config := filepath.Join(dir, "config.yml")
	text := fmt.Appendf(nil, registryConfig, filepath.Join(dir, "blobs"), address, encryption, more)
	if err := os.WriteFile(config, text, 0o644); err != nil {
		t.Fatal(err)
	}
	h := l.Hosts()[0]
	var complaints bytes.Buffer
	ctx, stop := context.WithCancel(t.Context())
	cmd := h.Command(ctx, program, "serve", config)
	cmd.Stderr = &complaints
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		stop()
		_ = cmd.Wait() // killed
	})
	r.repository = "team/whoami"
	r.connect(h)
	labtest.Eventually(t, 20*time.Second, "the registry answers", func() error {
		if err := r.call(http.MethodGet, r.url+"/v2/", "", nil, nil); err != nil {
			return fmt.Errorf("%w: %s", err, complaints.String())
		}
		return nil
	})
	if err := r.push(labtest.Program(t, "whoami.tar"), "v1"); err != nil {
		t.Fatal(err)
	}
}

// connect lets the client dial from a host's network namespace.
func (r *registry) connect(h lab.Host) {
	transport := http.DefaultTransport.(*http.Transport).Clone()
	transport.DisableKeepAlives, transport.Proxy = true, nil
	transport.TLSClientConfig = &tls.Config{InsecureSkipVerify: true} // what the nodes verify is tested
	transport.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
		return netns.Dial(ctx, "/run/netns/"+h.Namespace, network, address)
	}
	r.client.Transport = transport
}

// openRegistry starts a registry that gives its images to everybody on h1, and returns its address.
func openRegistry(t *testing.T, l *lab.Lab) string {
	t.Helper()
	const address = "127.0.0.1:" + registryPort
	(&registry{url: "http://" + address}).start(t, l, address, "", "")
	return address
}

// push uploads an image archive's blobs and its manifest, as docker push does.
func (r *registry) push(archive, tag string) error {
	file, err := os.Open(archive)
	if err != nil {
		return err
	}
	defer file.Close()
	manifest := ocispec.Manifest{MediaType: ocispec.MediaTypeImageManifest}
	manifest.SchemaVersion = 2
	for files := tar.NewReader(file); ; {
		header, err := files.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return err
		}
		raw, err := io.ReadAll(files)
		if err != nil {
			return err
		}
		d := ocispec.Descriptor{Size: int64(len(raw)), Digest: digest.FromBytes(raw)}
		switch {
		case path.Base(header.Name) == "layer.tar":
			d.MediaType = ocispec.MediaTypeImageLayer
			manifest.Layers = append(manifest.Layers, d)
		case path.Ext(header.Name) == ".json" && header.Name != "manifest.json":
			d.MediaType = ocispec.MediaTypeImageConfig
			manifest.Config = d
		default:
			continue
		}
		if err := r.blob(d.Digest, raw); err != nil {
			return err
		}
	}
	raw, err := json.Marshal(manifest)
	if err != nil {
		return err
	}
	return r.call(http.MethodPut, r.at("manifests/"+tag), ocispec.MediaTypeImageManifest, raw, nil)
}

// blob uploads one blob: the registry says where, and takes it in one piece.
func (r *registry) blob(d digest.Digest, raw []byte) error {
	var header http.Header
	if err := r.call(http.MethodPost, r.at("blobs/uploads/"), "", nil, &header); err != nil {
		return err
	}
	to, err := url.Parse(header.Get("Location"))
	if err != nil {
		return err
	}
	query := to.Query()
	query.Set("digest", d.String())
	to.RawQuery = query.Encode()
	return r.call(http.MethodPut, to.String(), "application/octet-stream", raw, nil)
}

func (r *registry) at(tail string) string { return r.url + "/v2/" + r.repository + "/" + tail }

func (r *registry) call(method, to, kind string, body []byte, header *http.Header) error {
	request, err := http.NewRequest(method, to, bytes.NewReader(body))
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", kind)
	if r.user != "" {
		request.SetBasicAuth(r.user, r.password)
	}
	answer, err := r.client.Do(request)
	if err != nil {
		return err
	}
	defer answer.Body.Close()
	if answer.StatusCode >= http.StatusBadRequest {
		raw, _ := io.ReadAll(answer.Body)
		return fmt.Errorf("%s %s: %s: %s", method, to, answer.Status, raw)
	}
	if header != nil {
		*header = answer.Header
	}
	return nil
}
