package logfile

import (
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// openPacking opens a log whose full files are compressed. About 5 lines fit into a file.
func openPacking(t *testing.T, path string, files int) *Writer {
	t.Helper()
	w, err := Open(path, 500, files)
	if err != nil {
		t.Fatal(err)
	}
	w.compress = true
	return w
}

func writeNumbers(t *testing.T, w *Writer, from, to int) {
	t.Helper()
	for i := from; i < to; i++ {
		line := Entry{Log: fmt.Sprintf("%d\n", i), Stream: "stdout", Time: time.Unix(0, 0).UTC()}
		if err := w.Write(line); err != nil {
			t.Fatal(err)
		}
	}
}

// TestPackedFiles: a log with compressed files reads like any other, from its beginning, from its end, and by somebody
// who follows it while files are compressed.
func TestPackedFiles(t *testing.T) {
	const lines = 100
	path := filepath.Join(t.TempDir(), "log")
	w, r := openPacking(t, path, 100), NewReader(path)
	defer r.Close()
	read := 0
	for written := 0; written < lines; written += 20 {
		writeNumbers(t, w, written, written+20)
		for e, err := r.Next(); !errors.Is(err, io.EOF); e, err = r.Next() {
			if want := fmt.Sprintf("%d\n", read); err != nil || e.Log != want {
				t.Fatalf("read %q, want %q, %v", e.Log, want, err)
			}
			read++
		}
	}
	if err := w.Close(); err != nil {
		t.Error(err)
	}
	packed, _ := filepath.Glob(path + ".*" + packedSuffix)
	if all, _ := filepath.Glob(path + "*"); read != lines || len(packed) != len(all)-1 {
		t.Errorf("read %d lines; of the files %q the full ones are compressed: %q", read, all, packed)
	}
	for n := range lines + 2 {
		tail := NewReader(path)
		if err := tail.Tail(n); err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(readAll(t, tail), ""); strings.Count(got, "\n") != min(n, lines) ||
			n > 0 && !strings.HasSuffix(got, fmt.Sprintf("%d\n", lines-1)) {
			t.Fatalf("the last %d lines are %q", n, got)
		}
		tail.Close()
	}
}

// TestPackedFilesGo: compressed files count, and the oldest go first.
func TestPackedFilesGo(t *testing.T) {
	path := filepath.Join(t.TempDir(), "log")
	for range 2 { // a second writer goes on where the first one ended
		w := openPacking(t, path, 3)
		writeNumbers(t, w, 0, 100)
		if err := w.Close(); err != nil {
			t.Fatal(err)
		}
		if all, _ := filepath.Glob(path + "*"); len(all) != 3 {
			t.Errorf("files %q", all)
		}
	}
	for _, most := range []int64{600, 100, 0} {
		left, err := Shorten(path, most)
		if all, _ := filepath.Glob(path + "*"); err != nil || left > most || most == 0 && len(all) > 0 {
			t.Errorf("%d bytes and the files %q are left: %v", left, all, err)
		}
	}
}
