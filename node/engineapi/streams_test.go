package engineapi

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/moby/moby/api/types/container"

	"shoal/control/dockerapi/wire"
	"shoal/node/agent"
	"shoal/node/runtime"
	"shoal/test/framework/need"
)

var errMidway = errors.New("the disk failed")

// failingStreams is a runtime whose streams fail after their first bytes.
type failingStreams struct {
	runtime.Runtime
}

func (failingStreams) Save(_ context.Context, _ []string, w io.Writer) error {
	_, err := w.Write(make([]byte, 1024)) // the end marker of a tar archive
	return errors.Join(err, errMidway)
}

func (failingStreams) Push(_ context.Context, _, _ string, w io.Writer) error {
	_, err := io.WriteString(w, `{"status":"Preparing"}`+"\n")
	return errors.Join(err, errMidway)
}

func (f failingStreams) Pull(ctx context.Context, ref, auth string, w io.Writer) (runtime.Image, error) {
	return runtime.Image{}, f.Push(ctx, ref, auth, w)
}

func (failingStreams) ReadPath(context.Context, runtime.FilePath) (io.ReadCloser, container.PathStat, error) {
	stream := io.MultiReader(strings.NewReader("tar"), iotest.ErrReader(errMidway))
	return io.NopCloser(stream), container.PathStat{}, nil
}

func (f failingStreams) Attach(ctx context.Context, id string) (runtime.Attached, error) {
	attached, err := f.Runtime.Attach(ctx, id)
	return failingOutput{attached}, err
}

type failingOutput struct{ runtime.Attached }

func (failingOutput) Next() (runtime.OutputStream, []byte, error) { return 0, nil, errMidway }

func TestStreamsFailAtTheCLI(t *testing.T) {
	_, err := exec.LookPath("docker")
	need.Feature(t, "docker-cli", err)
	h := newHost(t)
	h.container("c1", "box", nil)
	c, err := h.api.Find(t.Context(), "box")
	if err != nil {
		t.Fatal(err)
	}
	// A directory in place of the log can be opened, but not read.
	if err := errors.Join(os.RemoveAll(c.LogPath), os.MkdirAll(c.LogPath, 0o700)); err != nil {
		t.Fatal(err)
	}
	cfg := h.api.cfg
	cfg.Runtime = agent.NewContainers(failingStreams{h.runtime}, h.events.EmitContainer)
	rt := wire.NewRouter(slog.New(slog.DiscardHandler))
	New(cfg).Mount(rt)
	server := httptest.NewServer(rt)
	defer server.Close()
	h.url = server.URL
	file := filepath.Join(h.dir, "saved.tar")
	for command, want := range map[string]string{
		"save web:1": "unexpected EOF", "save -o " + file + " web:1": "unexpected EOF",
		"cp box:/file -": "unexpected EOF",
		"push web:1":     errMidway.Error(), "pull far:1": errMidway.Error(),
		"logs box": "is a directory", "logs -f box": "is a directory",
		"attach --no-stdin box": errMidway.Error(),
	} {
		if out, err := h.docker(strings.Fields(command)...); err == nil || !strings.Contains(out, want) {
			t.Errorf("docker %s: %v: %q, want a failure with %q", command, err, strings.Trim(out, "\x00"), want)
		}
	}
}
