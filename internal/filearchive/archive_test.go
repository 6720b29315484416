package filearchive

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

func pack(t *testing.T, files map[string]fs.FileMode) []byte {
	t.Helper()
	dir := t.TempDir()
	err := errors.Join(os.Chmod(dir, 0o755), os.Symlink("../outside", filepath.Join(dir, "link")))
	for name, mode := range files {
		at := filepath.Join(dir, name)
		err = errors.Join(err, os.MkdirAll(filepath.Dir(at), 0o755), os.WriteFile(at, []byte("x"), 0o600),
			os.Chmod(at, mode))
	}
	entries, collectErr := Collect(dir, []string{"var/data"})
	archive, encodeErr := Encode(entries)
	if err := errors.Join(err, collectErr, encodeErr); err != nil {
		t.Fatal(err)
	}
	return archive
}

func TestCheckoutsYieldEqualArchives(t *testing.T) {
	fresh := pack(t, map[string]fs.FileMode{"a ü": 0o644, "key": 0o600, "run": 0o755})
	used := pack(t, map[string]fs.FileMode{"a ü": 0o664, "key": 0o600, "run": 0o775, ".git/HEAD": 0o644,
		"var/data/rows": 0o644})
	if !bytes.Equal(fresh, used) {
		t.Error("the archives differ")
	}
	entries, err := Decode(fresh)
	want := "[. drwxr-xr-x  a ü -rw-r--r-- x key -rw------- x link L--------- ../outside run -rwxr-xr-x x]"
	if got := fmt.Sprint(describe(t, entries)); got != want || err != nil {
		t.Errorf("got %s, %v", got, err)
	}
}

func describe(t *testing.T, entries []Entry) (lines []string) {
	t.Helper()
	for _, e := range entries {
		var content bytes.Buffer
		if err := e.CopyTo(&content); err != nil {
			t.Fatal(err)
		}
		lines = append(lines, fmt.Sprint(e.Path, " ", e.Mode, " ", &content))
	}
	return lines
}

func TestScriptsFromWindowsAreExecutable(t *testing.T) {
	for content, want := range map[string]fs.FileMode{"#!/bin/sh": 0o755, "\x7fELF": 0o755, "text": 0o644} {
		if got, err := portableMode(Entry{Mode: 0o666, Data: []byte(content)}, "windows"); got != want || err != nil {
			t.Errorf("%q has the mode %v", content, got)
		}
	}
}

func TestInvalidArchivesAreRejected(t *testing.T) {
	top := Entry{Path: ".", Mode: fs.ModeDir}
	many := []Entry{top}
	for i := range MaxEntries {
		many = append(many, Entry{Path: fmt.Sprint(i)})
	}
	noise := make([]byte, MaxPacked)
	rand.Read(noise)
	for name, entries := range map[string][]Entry{
		"empty":          nil,
		"parent":         {top, {Path: ".."}},
		"absolute":       {top, {Path: "/a"}},
		"repeated":       {top, {Path: "a"}, {Path: "a"}},
		"state":          {top, {Path: StateDir}},
		"link as source": {{Path: ".", Mode: fs.ModeSymlink, Data: []byte("a")}},
		"through a link": {top, {Path: "a", Mode: fs.ModeSymlink, Data: []byte("b")}, {Path: "a/b"}},
		"unpacked size":  {{Path: ".", Data: make([]byte, MaxUnpacked+1)}},
		"count":          many,
	} {
		// Encode would reject some of the archives before they reach Decode.
		var archive bytes.Buffer
		compressed := gzip.NewWriter(&archive)
		w := tar.NewWriter(compressed)
		var err error
		for _, e := range entries {
			err = errors.Join(err, writeEntry(w, e))
		}
		if err := errors.Join(err, w.Close(), compressed.Close()); err != nil {
			t.Fatal(err)
		}
		if _, err := Decode(archive.Bytes()); err == nil {
			t.Errorf("%s: accepted", name)
		}
	}
	if _, err := Encode([]Entry{{Path: ".", Data: noise}}); !errors.Is(err, ErrTooLarge) {
		t.Errorf("an archive that exceeds a secret: %v", err)
	}
}

func TestSameFilesDoesNotTrustTheTrailer(t *testing.T) {
	archive, other := pack(t, map[string]fs.FileMode{"a": 0o644}), pack(t, map[string]fs.FileMode{"b": 0o644})
	if !SameFiles(archive, bytes.Clone(archive)) {
		t.Error("an archive differs from its copy")
	}
	copy(other[len(other)-gzipTrailerSize:], archive[len(archive)-gzipTrailerSize:])
	for _, different := range [][]byte{other, nil, archive[:3], archive[len(archive)/2:]} {
		if SameFiles(archive, different) || SameFiles(different, archive) {
			t.Errorf("the archive equals %q", different)
		}
	}
}
