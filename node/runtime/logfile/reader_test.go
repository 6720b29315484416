package logfile

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"
)

// TestReaderFollowsRotations writes many small files' worth of lines while a reader follows, in bursts that rotate the
// log at most MaxFiles-1 times: the reader returns every line once and in order.
func TestReaderFollowsRotations(t *testing.T) {
	path := filepath.Join(t.TempDir(), "log")
	r := NewReader(path)
	defer r.Close()
	if _, err := r.Next(); !errors.Is(err, io.EOF) {
		t.Fatalf("no file: %v", err)
	}
	w, err := Open(path, 500, MaxFiles)
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	written, read := 0, 0
	for burst := range 40 {
		for range burst % 9 { // about 5 lines fit into a file
			if err := w.Write(Entry{Log: fmt.Sprintf("%d\n", written), Stream: "stdout",
				Time: time.Unix(0, 0).UTC()}); err != nil {
				t.Fatal(err)
			}
			written++
		}
		for {
			e, err := r.Next()
			if errors.Is(err, io.EOF) {
				break
			}
			if want := fmt.Sprintf("%d\n", read); err != nil || e.Log != want {
				t.Fatalf("read %q, want %q, %v", e.Log, want, err)
			}
			read++
		}
		if read != written {
			t.Fatalf("read %d of %d lines", read, written)
		}
	}
}

// TestReaderSaysWhatItMissed: a task may write more than its files hold before somebody who follows it reads on.
func TestReaderSaysWhatItMissed(t *testing.T) {
	path := filepath.Join(t.TempDir(), "log")
	w, err := Open(path, 500, 2)
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	r := NewReader(path)
	defer r.Close()
	for i := range 100 {
		line := Entry{Log: fmt.Sprintf("%d\n", i), Stream: "stdout", Time: time.Unix(0, 0).UTC()}
		if err := w.Write(line); err != nil {
			t.Fatal(err)
		}
		if i == 0 {
			if e, err := r.Next(); err != nil || e.Log != "0\n" {
				t.Fatalf("%+v %v", e, err)
			}
		}
	}
	gaps, last := 0, ""
	for e, err := r.Next(); err == nil; e, err = r.Next() {
		if last = e.Log; last == missedText {
			gaps++
		}
	}
	if gaps != 1 || last != "99\n" {
		t.Errorf("%d gaps are told, and the last line is %q", gaps, last)
	}
}

func FuzzReader(f *testing.F) {
	f.Add([]byte("{\"log\":\"x\\n\",\"stream\":\"stdout\",\"time\":\"2026-01-02T12:00:00Z\"}\nhalf"), []byte("{}\n\n"))
	f.Fuzz(func(t *testing.T, older, newer []byte) {
		path := filepath.Join(t.TempDir(), "log")
		for name, content := range map[string][]byte{path + ".1": older, path: newer} {
			if err := os.WriteFile(name, content, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		r := NewReader(path)
		defer r.Close()
		for range len(older) + len(newer) + 1 {
			if _, err := r.Next(); errors.Is(err, io.EOF) {
				return
			} else if err != nil {
				t.Fatal(err)
			}
		}
		t.Error("the log does not end")
	})
}

// TestReaderNeverLosesLinesSilently: for each number of files and each size of a burst, a follower returns every line
// once and in order, or says that lines are missing. It misses none as long as a burst fits into one file.
func TestReaderNeverLosesLinesSilently(t *testing.T) {
	const linesPerFile = 7
	for maxFiles := 1; maxFiles <= 3; maxFiles++ {
		for burst := 1; burst <= 5*linesPerFile; burst++ {
			if gaps := followBursts(t, maxFiles, burst); gaps > 0 && burst <= linesPerFile {
				t.Errorf("%d files, bursts of %d lines: %d gaps", maxFiles, burst, gaps)
			}
		}
	}
}

func followBursts(t *testing.T, maxFiles, burst int) (gaps int) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "log")
	w, err := Open(path, 500, maxFiles)
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	r := NewReader(path)
	defer r.Close()
	if _, err := r.Next(); !errors.Is(err, io.EOF) {
		t.Fatalf("empty log: %v", err)
	}
	written, last, announced := 0, "0000\n", false
	for range 10 {
		for range burst {
			written++
			if err := w.Write(Entry{Log: fmt.Sprintf("%04d\n", written), Stream: "stdout"}); err != nil {
				t.Fatal(err)
			}
		}
		for e, err := r.Next(); err == nil; e, err = r.Next() {
			if e.Log == missedText {
				gaps, announced = gaps+1, true
				continue
			}
			n, _ := strconv.Atoi(strings.TrimSpace(last))
			if e.Log <= last || !announced && e.Log != fmt.Sprintf("%04d\n", n+1) {
				t.Fatalf("%d files, bursts of %d lines: %q follows %q", maxFiles, burst, e.Log, last)
			}
			last, announced = e.Log, false
		}
		if last != fmt.Sprintf("%04d\n", written) {
			t.Fatalf("%d files, bursts of %d lines: the last of %d lines is %q", maxFiles, burst, written, last)
		}
	}
	return gaps
}
