package dockerapi

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"strings"
	"testing"

	"shoal/control/api"
	"shoal/internal/filearchive"
)

// archiveAtLevel returns the archive of one file, as a client with another compressor would encode it.
func archiveAtLevel(t *testing.T, level int, file filearchive.Entry) string {
	t.Helper()
	encoded, err := filearchive.Encode([]filearchive.Entry{{Path: ".", Mode: fs.ModeDir | 0o755}, file})
	r, readErr := gzip.NewReader(bytes.NewReader(encoded))
	var out bytes.Buffer
	w, writeErr := gzip.NewWriterLevel(&out, level)
	if err := errors.Join(err, readErr, writeErr); err != nil {
		t.Fatal(err)
	}
	if _, err := io.Copy(w, r); errors.Join(err, w.Close()) != nil {
		t.Fatalf("failed to compress the archive again: %v", err)
	}
	return out.String()
}

// The output of gzip depends on the Go version that built netctl. A new version of an archive restarts its service.
func TestArchiveVersionDependsOnlyOnFiles(t *testing.T) {
	file := filearchive.Entry{Path: "init.sql", Mode: 0o644, Data: []byte(strings.Repeat("SELECT 1;\n", 500))}
	edited, renamed, executable := file, file, file
	edited.Data, renamed.Path, executable.Mode = bytes.ToLower(file.Data), "seed.sql", 0o755
	for level := gzip.HuffmanOnly; level <= gzip.BestCompression; level++ {
		if level == gzip.NoCompression {
			continue // the first version has this level
		}
		for _, isArchive := range []bool{true, false} {
			t.Run(fmt.Sprintf("level %d, archive %v", level, isArchive), func(t *testing.T) {
				c, labels := newUpgraded(t), []string{"shoal.rotate=true"}
				if isArchive {
					labels = append(labels, "shoal.project=true")
				}
				uncompressed := archiveAtLevel(t, gzip.NoCompression, file)
				first := c.addFile(api.KindSecret, content("db", uncompressed, labels...))
				c.create(spec("db", c.withFiles([]string{"db"}, nil)))
				isFirst := func(e filearchive.Entry) bool {
					t.Helper()
					code, body := c.updateFile(api.KindSecret, content("db", archiveAtLevel(t, level, e), labels...))
					if code != http.StatusOK {
						t.Fatalf("update: %d %s", code, body)
					}
					return c.store.View().File(api.KindSecret, "db").ObjectID() == first
				}
				// Tasks read the compressed bytes of an ordinary secret, so those bytes count.
				if got := isFirst(file); got != isArchive {
					t.Errorf("the same files kept the version: %v", got)
				}
				for _, other := range []filearchive.Entry{edited, renamed, executable} {
					if isFirst(other) {
						t.Errorf("the changed file %s %v kept the version", other.Path, other.Mode)
					}
					if got := isFirst(file); got != isArchive {
						t.Errorf("the first files returned to their version: %v", got)
					}
				}
			})
		}
	}
}
