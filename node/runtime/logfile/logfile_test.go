package logfile

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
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
