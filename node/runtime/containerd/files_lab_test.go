//go:build lab

package containerd

import (
	"bytes"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	shoal "shoal/node/runtime"
	"shoal/node/runtime/runtimetest"
)

// TestFilesAreOnlyInMemory: the content is in no file of the node's disk, outlives the daemon, and ends with the
// container.
func TestFilesAreOnlyInMemory(t *testing.T) {
	b := newBench(t)
	c := b.spec("run")
	file := shoal.File{Target: "/run/secrets/key", Mode: 0o400, Data: []byte(runtimetest.NewID())}
	c.Files = []shoal.File{file}
	b.start(c)
	waitLog(b, c, "ready")
	memory := b.r.cfg.MemoryDir
	err := filepath.WalkDir(b.d.dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || path == memory {
			return fs.SkipDir // containerd removes files all the time
		}
		if !entry.Type().IsRegular() {
			return nil // reading a pipe would block
		}
		if raw, err := os.ReadFile(path); err == nil && bytes.Contains(raw, file.Data) {
			t.Errorf("%s has the content", path)
		}
		return nil
	})
	b.must(err)
	b.restart()
	got, err := shoal.Exec(b.ctx(), b.r, c.ID, []string{runtimetest.Program, "own", file.Target}, 0)
	if err != nil || got.Output != runtimetest.FileLine(file)+"\n" {
		t.Errorf("after a restart of the daemon: %q %v", got.Output, err)
	}
	b.must(b.r.Stop(b.ctx(), c.ID, "", runtimetest.Timeout))
	b.log(c) // returns once the container is put away
	if left, err := os.ReadDir(memory); err != nil || len(left) > 0 {
		t.Errorf("after the container's end there is %v, %v", left, err)
	}
}
