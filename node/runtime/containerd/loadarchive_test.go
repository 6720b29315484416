package containerd

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"strings"
	"testing"
)

func TestCopyTarStopsAtTheEndOfTheArchive(t *testing.T) {
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	err := w.WriteHeader(&tar.Header{Name: "layer", Size: 3})
	_, writeErr := w.Write([]byte("abc"))
	if err := errors.Join(err, writeErr, w.Close()); err != nil {
		t.Fatal(err)
	}
	zeros := string(make([]byte, 4<<20))
	for name, c := range map[string]struct {
		input, want string
		err         error
	}{
		"an archive":             {archive.String(), archive.String(), nil},
		"zeros after an archive": {archive.String() + zeros, archive.String(), nil},
		"only zeros":             {zeros, zeros[:1024], nil},
		"another format":         {strings.Repeat("text", 1<<20), "", tar.ErrHeader},
		"a truncated archive":    {archive.String()[:513], "", io.ErrUnexpectedEOF},
	} {
		var copied strings.Builder
		if err := copyTar(&copied, strings.NewReader(c.input)); !errors.Is(err, c.err) || copied.String() != c.want {
			t.Errorf("%s: copied %d bytes, %v; want %d bytes, %v", name, copied.Len(), err, len(c.want), c.err)
		}
	}
}
