package logfile

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"
)

func read(t *testing.T, path string) []Entry {
	t.Helper()
	raw, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	var entries []Entry
	for line := range strings.Lines(string(raw)) {
		var e Entry
		if err := json.Unmarshal([]byte(line), &e); err != nil {
			t.Fatalf("%q: %v", line, err)
		}
		entries = append(entries, e)
	}
	return entries
}

// TestBatchesRotateLikeSingleLines checks that batching does not change which lines are in which file.
func TestBatchesRotateLikeSingleLines(t *testing.T) {
	const files = 100
	for _, maxSize := range []int64{10, 1000, 3 * batchSize} {
		single, batched := filepath.Join(t.TempDir(), "log"), filepath.Join(t.TempDir(), "log")
		reference, err := Open(single, maxSize, files)
		w, otherErr := Open(batched, maxSize, files)
		err = errors.Join(err, otherErr)
		for i := 0; err == nil && i < 5+int(maxSize)/100; i++ {
			text := strings.Repeat("x", i%400)
			err = errors.Join(reference.Write(Entry{Log: text, Stream: "stdout"}),
				w.Add([]byte(text), "stdout", time.Time{}))
			if len(w.pending) >= batchSize {
				t.Fatalf("%d bytes are pending", len(w.pending))
			}
		}
		if err := errors.Join(err, reference.Close(), w.Close()); err != nil {
			t.Fatal(err)
		}
		for i := 0; exists(older(single, i)) || exists(older(batched, i)); i++ {
			if got, want := read(t, older(batched, i)), read(t, older(single, i)); !reflect.DeepEqual(got, want) {
				t.Errorf("size %d: file %d differs: %d entries, want %d", maxSize, i, len(got), len(want))
			}
		}
	}
}

func TestRotation(t *testing.T) {
	for _, files := range []int{1, 3} {
		path := filepath.Join(t.TempDir(), "log")
		for range 2 { // a second writer goes on where the first one ended
			w, err := Open(path, 300, files)
			if err != nil {
				t.Fatal(err)
			}
			for range 50 {
				if err := w.Write(Entry{Log: "hello\n", Stream: "stdout"}); err != nil {
					t.Fatal(err)
				}
			}
			if err := w.Close(); err != nil {
				t.Fatal(err)
			}
		}
		all, err := filepath.Glob(path + "*")
		all = slices.DeleteFunc(all, func(name string) bool { return name == path+previousSuffix })
		if err != nil || len(all) != files {
			t.Errorf("files %v %v", all, err)
		}
		for _, p := range all {
			if info, err := os.Stat(p); err != nil || info.Size() > 300 || len(read(t, p)) == 0 {
				t.Errorf("%s: %v %v", p, info, err)
			}
		}
		if left, err := Shorten(path, 0); err != nil || left != 0 {
			t.Errorf("%d bytes are left: %v", left, err)
		}
		if all, _ := filepath.Glob(path + "*"); len(all) != 0 {
			t.Errorf("left %v", all)
		}
	}
}
