package logfile

import (
	"bytes"
	"path/filepath"
	"testing"
	"time"
)

// TestTapClosesDespiteASilentListener: a listener that does not read blocks the output, but not the end of the writer.
func TestTapClosesDespiteASilentListener(t *testing.T) {
	path := filepath.Join(t.TempDir(), "log")
	tap, err := OpenTap(path)
	if err != nil {
		t.Fatal(err)
	}
	silent, err := Listen(path)
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	sent := make(chan struct{})
	go func() {
		defer close(sent)
		for range 1000 { // more than a socket's buffers hold
			tap.Send(Stdout, bytes.Repeat([]byte("x"), MaxFrame))
		}
	}()
	select {
	case <-sent:
		t.Fatal("a listener that does not read blocks nothing")
	case <-time.After(100 * time.Millisecond):
	}
	closed := make(chan error)
	go func() { closed <- tap.Close() }()
	select {
	case err := <-closed:
		if err != nil {
			t.Error(err)
		}
	case <-time.After(20 * closeTimeout):
		t.Fatal("Close waits for a listener that does not read")
	}
	<-sent
}

// TestAwaitWriter: it returns with the end of the writer, and at once without one.
func TestAwaitWriter(t *testing.T) {
	path := filepath.Join(t.TempDir(), "log")
	AwaitWriter(path, time.Hour)
	tap, err := OpenTap(path)
	if err != nil {
		t.Fatal(err)
	}
	returned := make(chan struct{})
	go func() { AwaitWriter(path, time.Hour); close(returned) }()
	select {
	case <-returned:
		t.Error("it returns while the writer runs")
	case <-time.After(20 * time.Millisecond):
	}
	if err := tap.Close(); err != nil {
		t.Error(err)
	}
	<-returned
}
