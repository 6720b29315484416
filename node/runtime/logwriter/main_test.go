package logwriter

import (
	"errors"
	"io"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"shoal/control/api/logopts"
	"shoal/node/runtime/logfile"
)

// run writes output as a container does, and returns once the writer has ended.
func run(t *testing.T, target logfile.Target, text string) {
	t.Helper()
	out, err := Open(target, nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := out.Copy(logfile.Stdout, strings.NewReader(text)); err != nil {
		t.Error(err)
	}
	if err := out.Close(); err != nil {
		t.Error(err)
	}
}

// kept returns what the node has of the output.
func kept(t *testing.T, path string) (entries []logfile.Entry) {
	t.Helper()
	r := logfile.NewReader(path)
	defer r.Close()
	for {
		e, err := r.Next()
		if errors.Is(err, io.EOF) {
			return entries
		}
		if err != nil {
			t.Fatal(err)
		}
		entries = append(entries, e)
	}
}

func TestCopy(t *testing.T) {
	for _, buffer := range []int64{0, 1 << 20} {
		path, began := filepath.Join(t.TempDir(), "log"), time.Now()
		long := strings.Repeat("x", maxText+5)
		run(t, logfile.Target{Path: path, Limits: logfile.Limits{Buffer: buffer}}, "one\n\n<\"é\">\n"+long+"\nno end")
		var texts []string
		for _, e := range kept(t, path) {
			if e.Stream != "stdout" || e.Time.Before(began) || e.Time.After(time.Now()) {
				t.Errorf("entry %+v", e)
			}
			texts = append(texts, e.Log)
		}
		want := []string{"one\n", "\n", "<\"é\">\n", long[:maxText], "xxxxx\n", "no end"}
		if strings.Join(texts, "|") != strings.Join(want, "|") {
			t.Errorf("%d entries", len(texts))
		}
	}
}

// readerFunc calls a function for each read.
type readerFunc func(p []byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

func openOutput(t *testing.T, path string) *Output {
	t.Helper()
	out, err := Open(logfile.Target{Path: path}, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := out.Close(); err != nil {
			t.Error(err)
		}
	})
	return out
}

// TestLinesAreNotDelayed checks that each complete line is in the file before the writer waits for more output.
func TestLinesAreNotDelayed(t *testing.T) {
	path, sent := filepath.Join(t.TempDir(), "log"), 0
	err := openOutput(t, path).Copy(logfile.Stdout, readerFunc(func(p []byte) (int, error) {
		if got := len(kept(t, path)); got != sent {
			t.Errorf("%d of %d lines are written", got, sent)
		}
		if sent++; sent > 3 {
			return 0, io.EOF
		}
		return copy(p, "end\nstart "), nil
	}))
	if err != nil {
		t.Error(err)
	}
}

// TestCopyDoesNotAllocate protects the memory use of the process: garbage would grow each writer's heap to 4 MB.
func TestCopyDoesNotAllocate(t *testing.T) {
	out := openOutput(t, filepath.Join(t.TempDir(), "log"))
	const reads = 1000
	allocations := testing.AllocsPerRun(1, func() {
		left := reads
		err := out.Copy(logfile.Stdout, readerFunc(func(p []byte) (int, error) {
			if left--; left < 0 {
				return 0, io.EOF
			}
			return copy(p, "one <line>\nanother line\n"), nil
		}))
		if err != nil {
			t.Error(err)
		}
	})
	if allocations > reads/10 {
		t.Errorf("%v allocations for %d reads", allocations, reads)
	}
}

// TestAttributes checks that a writer without drivers stores the target's attributes, with and without a buffer.
func TestAttributes(t *testing.T) {
	for _, buffer := range []int64{0, 1 << 20} {
		path := filepath.Join(t.TempDir(), "log")
		run(t, logfile.Target{
			Path: path, Limits: logfile.Limits{Buffer: buffer, Driver: &logfile.Driver{Name: "json-file"}},
			Attributes: map[string]string{"tag": "web"},
		}, "hello\n")
		if got := kept(t, path); len(got) != 1 || got[0].Attrs["tag"] != "web" {
			t.Errorf("entries %+v", got)
		}
	}
}

func TestDefaultBuffer(t *testing.T) {
	if defaultBuffer != logopts.DefaultBuffer {
		t.Errorf("got %v, want %v", defaultBuffer, logopts.DefaultBuffer)
	}
}

// TestQueue: what finds the buffer full is dropped, and the place says so.
func TestQueue(t *testing.T) {
	q := &queue{max: 10}
	for _, text := range []string{"12345", "67890", "lost", "lost", "lost"} {
		if err := q.write(logfile.Entry{Log: text}); err != nil {
			t.Fatal(err)
		}
	}
	missing := logfile.Missing(time.Time{}).Log
	for _, want := range []string{"12345", "67890", missing, ""} {
		if e, _ := q.Next(); e.Log != want {
			t.Errorf("%q comes, not %q", e.Log, want)
		}
	}
	_ = q.write(logfile.Entry{Log: "longer than the buffer"})
	if e, err := q.Next(); err != nil || e.Log != "longer than the buffer" {
		t.Errorf("into an empty buffer fits %q %v", e.Log, err)
	}
}

func TestLongLinesAreSplitBetweenCharacters(t *testing.T) {
	for offset := range 4 {
		text := strings.Repeat("x", offset) + strings.Repeat("é€🐟", maxText)
		path := filepath.Join(t.TempDir(), "log")
		run(t, logfile.Target{Path: path, Limits: logfile.Limits{MaxSize: 1 << 20, MaxFiles: 1}}, text)
		var stored strings.Builder
		for _, e := range kept(t, path) {
			stored.WriteString(e.Log)
		}
		if stored.String() != text {
			t.Errorf("offset %d: the log has %d bytes, want %d", offset, stored.Len(), len(text))
		}
	}
}
