//go:build lab

package conformance

import (
	"archive/tar"
	"io/fs"
	"os"
	"os/exec"
	"testing/fstest"

	dockerspec "github.com/moby/docker-image-spec/specs-go/v1"
	"github.com/rogpeppe/go-internal/testscript"

	"shoal/node/runtime/runtimetest"
)

// boximage FILE writes the image vol/box: busybox, which runs as the user 472, owns /data with a file, and declares the
// volume /cache.
func boximage(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: boximage FILE")
	}
	path, err := exec.LookPath("busybox")
	ts.Check(err)
	program, err := os.ReadFile(path)
	ts.Check(err)
	file, err := os.Create(ts.MkAbs(args[0]))
	ts.Check(err)
	defer file.Close()
	config := dockerspec.DockerOCIImageConfig{}
	config.Entrypoint, config.User, config.Volumes = []string{"/bin/busybox"}, "472", map[string]struct{}{"/cache": {}}
	owner := &tar.Header{Uid: 472, Gid: 472}
	ts.Check(runtimetest.WriteImage(file, fstest.MapFS{
		"bin/busybox": {Data: program, Mode: 0o755},
		"data":        {Mode: fs.ModeDir | 0o750, Sys: owner},
		"data/seed":   {Data: []byte("seed"), Mode: 0o644, Sys: owner},
		"cache":       {Mode: fs.ModeDir | 0o700, Sys: owner},
	}, config, "vol/box:latest"))
}
