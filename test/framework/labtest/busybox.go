package labtest

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"testing/fstest"

	dockerspec "github.com/moby/docker-image-spec/specs-go/v1"

	"shoal/node/runtime/runtimetest"
	"shoal/test/framework/need"
)

// Busybox returns the archive of an image with that name, which has Debian's busybox: a shell with its own commands.
func Busybox(t testing.TB, name string, config dockerspec.DockerOCIImageConfig) string {
	t.Helper()
	path, err := exec.LookPath("busybox")
	need.Feature(t, "busybox", err)
	program, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	file, err := os.Create(filepath.Join(t.TempDir(), "busybox.tar"))
	if err != nil {
		t.Fatal(err)
	}
	files := fstest.MapFS{"bin/sh": {Data: program, Mode: 0o755}, "bin/busybox": {Data: program, Mode: 0o755}}
	if err := errors.Join(runtimetest.WriteImage(file, files, config, name), file.Close()); err != nil {
		t.Fatal(err)
	}
	return file.Name()
}
