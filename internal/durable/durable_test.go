package durable

import (
	"bytes"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"shoal/test/framework/need"
)

func TestWriteAndRead(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "a")
	if _, err := Read(path); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("no file: %v", err)
	}
	for _, write := range []func(string, []byte) error{Write, WriteCache} {
		for _, content := range []string{"", "{}", "a\nb\n", "second line\n{\"CRC32C\":\"00000000\"}\n"} {
			if err := write(path, []byte(content)); err != nil {
				t.Fatal(err)
			}
			if got, err := Read(path); err != nil || string(got) != content {
				t.Errorf("wrote %q, read %q, %v", content, got, err)
			}
		}
	}
	if entries, err := os.ReadDir(dir); err != nil || len(entries) != 1 {
		t.Errorf("left behind: %v, %v", entries, err)
	}
}

// TestEveryDamageIsFound flips every bit of a file, truncates it at every byte, and joins every beginning of it with
// the end of another file. The result is refused or is no valid JSON.
func TestEveryDamageIsFound(t *testing.T) {
	old, whole := withTrailer([]byte(`{"Name":"before"}`)), withTrailer([]byte(`{"Name":"after!"}`))
	refused := func(what string, raw []byte) {
		t.Helper()
		content, err := checked(raw)
		if err == nil && json.Valid(content) && string(content) != `{"Name":"after!"}` {
			t.Errorf("%s: %q is read as %q", what, raw, content)
		}
	}
	for i := range whole {
		for bit := range 8 {
			flipped := bytes.Clone(whole)
			flipped[i] ^= 1 << bit
			refused("flipped", flipped)
		}
		refused("cut short", whole[:i])
		if i > 0 && !bytes.Equal(whole[:i], old[:i]) && !bytes.Equal(whole[i:], old[i:]) {
			refused("half and half", append(bytes.Clone(whole[:i]), old[i:]...))
		}
	}
}

func TestWriteFailsWhole(t *testing.T) {
	path := filepath.Join(t.TempDir(), "missing", "a")
	if err := Write(path, nil); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("error is %v", err)
	}
	if err := MkdirAll(filepath.Dir(path), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path+TempSuffix, []byte("of a power cut"), 0o644); err != nil {
		t.Fatal(err)
	}
	if err := Write(path, []byte("x")); err != nil {
		t.Fatal(err)
	}
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("mode %v, %v", info.Mode(), err)
	}
}

func TestWritersOfOneFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "a")
	var wg sync.WaitGroup
	for i := range 20 {
		wg.Go(func() {
			if err := WriteCache(path, bytes.Repeat([]byte{byte(i)}, 10000)); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	if got, err := Read(path); err != nil || len(got) != 10000 {
		t.Errorf("%d bytes, %v", len(got), err)
	}
}

func TestWriteInPlace(t *testing.T) {
	path := filepath.Join(t.TempDir(), "a")
	var before os.FileInfo
	for _, content := range []string{"first", "the second one", "third"} {
		if err := WriteInPlace(path, []byte(content)); err != nil {
			t.Fatal(err)
		}
		if got, err := Read(path); err != nil || string(got) != content {
			t.Errorf("wrote %q, read %q, %v", content, got, err)
		}
		now, err := os.Stat(path)
		if err != nil {
			t.Fatal(err)
		}
		if spare, err := os.Stat(path + spareSuffix); before != nil && (err != nil || !os.SameFile(spare, before)) {
			t.Errorf("%q: the file before is not kept for the next content: %v", content, err)
		}
		before = now
	}
}

// TestADirectoryThatIsADisk: a mount point is set aside and removed like other directories, but keeps its name.
func TestADirectoryThatIsADisk(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "raft")
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	need.Feature(t, "mount", unix.Mount("tmpfs", dir, "tmpfs", 0, "size=1m"))
	defer unix.Unmount(dir, unix.MNT_DETACH)
	if err := Write(filepath.Join(dir, "log"), []byte("x")); err != nil {
		t.Fatal(err)
	}
	if err := SetAside(dir, dir+".damaged"); err != nil {
		t.Fatal(err)
	}
	if got, err := Read(filepath.Join(dir, "raft.damaged", "log")); err != nil || string(got) != "x" {
		t.Errorf("set aside: %q, %v", got, err)
	}
	if err := RemoveAll(dir); err != nil {
		t.Error(err)
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) != 0 {
		t.Errorf("left: %v, %v", left, err)
	}
}

func TestScratch(t *testing.T) {
	dir := t.TempDir()
	file, err := Scratch(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	if _, err := file.WriteString("x"); err != nil {
		t.Error(err)
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("a name is left: %v %v", left, err)
	}
}
