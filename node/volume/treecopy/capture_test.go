package treecopy

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	"pgregory.net/rapid"

	"shoal/test/framework/need"
)

// testMargin is longer than two ticks of the kernel's clock.
const testMargin = 25 * time.Millisecond

// newXFSCopier returns a copier whose source has trusted timestamps and clones, and is cheap to sync.
func newXFSCopier(t *testing.T) *copier {
	return &copier{t: t, source: mountXFS(t, "320m"), target: t.TempDir(), margin: testMargin}
}

// settledPass runs a live pass that records all timestamps.
func (c *copier) settledPass(t fataler) int64 {
	time.Sleep(c.margin + time.Millisecond)
	return c.pass(t, false)
}

func (c *copier) unchanged(t fataler) bool {
	same, err := Unchanged(c.t.Context(), c.source, c.nextPass().Manifest)
	must(t, err)
	return same
}

func (c *copier) take(t fataler) *Capture {
	capture, err := NewCapture(c.t.Context(), c.source, filepath.Dir(c.target), 1<<30, c.nextPass())
	must(t, err)
	c.t.Cleanup(func() { must(c.t, capture.Close()) })
	must(t, capture.Take(c.t.Context()))
	return capture
}

func (c *copier) deliver(t fataler, capture *Capture) int64 {
	var stream bytes.Buffer
	must(t, capture.Send(c.t.Context(), &stream), capture.Close())
	return c.receive(t, &stream)
}

// interrupt applies a part of a pass, and rebuilds the manifest.
func (c *copier) interrupt(t fataler, percent int) {
	var stream, manifest bytes.Buffer
	must(t, Send(c.t.Context(), &stream, c.source, c.nextPass()))
	stream.Truncate(stream.Len() * percent / 100)
	if err := Receive(&stream, c.target, io.Discard, &Progress{}); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Fatalf("the interrupted pass returned %v", err)
	}
	must(t, Rebuild(c.t.Context(), c.target, "", c.nextPass().Key, &manifest))
	c.manifest = manifest.Bytes()
}

// Random changes are mixed with live passes, captures and interrupted passes. A failure prints its -rapid.seed.
func TestRoundsFollowChanges(t *testing.T) {
	t.Parallel()
	disk, base := mountXFS(t, "320m"), t.TempDir()
	rapid.Check(t, func(r *rapid.T) {
		c := &copier{t: t, source: filepath.Join(disk, "s"), target: filepath.Join(base, "t"), margin: testMargin}
		must(r, os.RemoveAll(c.source), os.RemoveAll(c.target), os.MkdirAll(c.source+"/d", 0o755),
			os.Mkdir(c.target, 0o755))
		first := rapid.SampledFrom([]int{1, listBytesMin, 3*bufferBytes + 1, 5000, cloneBytesMin + 1}).Draw(r, "first")
		must(r, writeAt(c.source+"/a", noise(1, first), 0), writeAt(c.source+"/d/a", noise(2, listBytesMin), 0),
			os.Link(c.source+"/d/a", c.source+"/e"))
		name := rapid.Map(rapid.SampledFrom([]string{"a", "b", "d/a", "e", "d", "b/a", "d/b"}),
			func(name string) string { return filepath.Join(c.source, name) })
		size := rapid.SampledFrom([]int64{0, 1, 5000, chunkBytes, listBytesMin + 4096})
		change := func() {
			for range rapid.IntRange(0, 4).Draw(r, "changes") {
				_ = mutate(r, name.Draw(r, "path"), name.Draw(r, "other"), size) // many changes do not apply
			}
		}
		for range 3 {
			switch rapid.IntRange(0, 2).Draw(r, "step") {
			case 0:
				c.settledPass(r)
				if !c.unchanged(r) {
					r.Fatalf("an idle tree is not reported as unchanged")
				}
			case 1:
				c.interrupt(r, rapid.IntRange(0, 99).Draw(r, "percent"))
			}
			change()
			// Holes are not compared, because XFS allocates space ahead of writes and around the blocks of clones.
			want := describeWith(r, c.source, contentOf)
			if c.unchanged(r) {
				mustMatch(r, want, describeWith(r, c.target, contentOf))
			}
			capture := c.take(r)
			change()
			c.deliver(r, capture)
			mustMatch(r, want, describeWith(r, c.target, contentOf))
		}
	})
}

func TestCapturePreservesEverything(t *testing.T) {
	need.Root(t)
	c := &copier{t: t, source: everything(t), target: t.TempDir()}
	for i := range statBatch + statBatch/2 {
		must(t, writeAt(fmt.Sprint(c.source, "/", i), noise(1, i), 0))
	}
	must(t, writeAt(c.source+"/table", noise(1, 20*bufferBytes), 0))
	c.deliver(t, c.take(t))
	mustEqual(t, c.source, c.target)
	must(t, writeAt(c.source+"/table", []byte("new"), 11*bufferBytes), os.Rename(c.source+"/table", c.source+"/u"))
	if sent := c.deliver(t, c.take(t)); sent != chunkBytes {
		t.Errorf("sent %d bytes", sent)
	}
	mustEqual(t, c.source, c.target)
}

func TestCaptureClonesOnlyLargeChangedFiles(t *testing.T) {
	c := newXFSCopier(t)
	table, small := c.source+"/table", c.source+"/small"
	must(t, writeAt(table, noise(1, cloneBytesMin+1), cloneStepBytes-1<<20), writeAt(small, []byte("1"), 0),
		writeAt(c.source+"/idle", noise(2, cloneBytesMin), 0))
	c.settledPass(t)
	must(t, writeAt(table, noise(3, 2*chunkBytes), cloneStepBytes-chunkBytes), writeAt(small, []byte("2"), 0))
	want, capture := describeWith(t, c.source, contentOf), c.take(t)
	if len(capture.clones.files) != 1 || capture.stream.size > 1000 {
		t.Errorf("the pause created %d clones and stored %d bytes", len(capture.clones.files), capture.stream.size)
	}
	must(t, writeAt(table, noise(4, 1<<20), cloneStepBytes), os.Remove(small))
	if sent := c.deliver(t, capture); sent != 2*chunkBytes+1 {
		t.Errorf("sent %d bytes", sent)
	}
	mustMatch(t, want, describeWith(t, c.target, contentOf))
}

func TestClonesAreDroppedBeforeTheDiskIsFull(t *testing.T) {
	c := newXFSCopier(t)
	must(t, writeAt(c.source+"/table", noise(1, cloneBytesMin), 0))
	capture := c.take(t)
	filler, err := createUnnamed(c.source)
	must(t, err)
	defer filler.Close()
	for offset := int64(0); !capture.clones.dropped.Load(); time.Sleep(time.Millisecond) {
		for ; CheckSpace(c.source, Usage{}) == nil; offset += 1 << 20 {
			must(t, unix.Fallocate(int(filler.Fd()), 0, offset, 1<<20))
		}
	}
	var stream bytes.Buffer
	err = capture.Send(t.Context(), &stream)
	received := Receive(&stream, c.target, io.Discard, &Progress{})
	if !errors.Is(err, unix.ENOSPC) || received == nil {
		t.Errorf("sender: %v, receiver: %v", err, received)
	}
}

func TestFailedCaptureIsNotSent(t *testing.T) {
	source, spoolDir := t.TempDir(), t.TempDir()
	must(t, writeAt(source+"/file", noise(1, 4<<20), 0))
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	for want, ctx := range map[error]context.Context{unix.ENOSPC: t.Context(), context.Canceled: canceled} {
		capture, err := NewCapture(t.Context(), source, spoolDir, 1<<20, Pass{})
		must(t, err)
		if err := capture.Take(ctx); !errors.Is(err, want) {
			t.Errorf("got %v, want %v", err, want)
		}
		if capture.Send(t.Context(), io.Discard) == nil {
			t.Errorf("the capture was sent after %v", want)
		}
		if names, err := os.ReadDir(spoolDir); err != nil || len(names) > 0 {
			t.Errorf("a crash would leave %v: %v", names, err)
		}
		must(t, capture.Close())
	}
}

func TestRebuildKeepsTheReceivedData(t *testing.T) {
	c := &copier{t: t, source: t.TempDir(), target: t.TempDir()}
	must(t, writeAt(c.source+"/file", noise(1, 4<<20), 0))
	c.interrupt(t, 80)
	if sent := c.pass(t, true); sent > 1<<20 {
		t.Errorf("sent %d bytes", sent)
	}
	mustEqual(t, c.source, c.target)
}
