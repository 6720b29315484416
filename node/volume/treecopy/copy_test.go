package treecopy

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	"pgregory.net/rapid"

	"shoal/test/framework/need"
)

func TestCopyPreservesEverything(t *testing.T) {
	need.Root(t)
	c := &copier{t: t, source: everything(t), target: t.TempDir()}
	listenIn(t, c.source)
	must(t, writeAt(filepath.Join(c.source, "zeros"), make([]byte, 1<<20), 0)) // allocated, as in a database's log
	c.pass(t, false)
	mustEqual(t, c.source, c.target)
	if sent := c.pass(t, true); sent != 0 {
		t.Errorf("the second pass sent %d bytes of an unchanged tree", sent)
	}
	mustEqual(t, c.source, c.target)
	if _, err := os.Lstat(filepath.Join(c.target, "socket")); err == nil {
		t.Error("the socket was copied")
	}
}

func TestOnlyChangedChunksAreSent(t *testing.T) {
	c := &copier{t: t, source: t.TempDir(), target: t.TempDir()}
	table := filepath.Join(c.source, "table")
	must(t, writeAt(table, noise(1, 4<<20), 0))
	c.pass(t, false)
	must(t, writeAt(table, noise(2, 8192), 1<<20+8192), writeAt(table, []byte("appended"), 4<<20))
	if sent := c.pass(t, true); sent != 8192+int64(len("appended")) {
		t.Errorf("sent %d bytes", sent)
	}
	mustEqual(t, c.source, c.target)
}

func TestHoleReplacesTheEndOfAFile(t *testing.T) {
	c := &copier{t: t, source: t.TempDir(), target: t.TempDir()}
	path := filepath.Join(c.source, "file")
	must(t, writeAt(path, noise(1, 20_000), 0))
	c.pass(t, false)
	must(t, os.Truncate(path, 0), os.Truncate(path, 5000))
	c.pass(t, true)
	mustEqual(t, c.source, c.target)
}

func TestReceiveAcceptsTheChunksOfEarlierReleases(t *testing.T) {
	var stream bytes.Buffer
	content, target, out := noise(1, 64<<10), t.TempDir(), newEncoder(&stream)
	file := entry{path: "file", mode: unix.S_IFREG | 0o600, size: int64(len(content)),
		uid: uint32(os.Getuid()), gid: uint32(os.Getgid())}
	must(t, out.header(&header{entry: file}), out.chunk(frameData, chunk{length: file.size}))
	_, err := out.Write(content)
	must(t, err, out.end(), Receive(&stream, target, io.Discard, &Progress{}))
	if got, err := os.ReadFile(filepath.Join(target, "file")); err != nil || !bytes.Equal(got, content) {
		t.Errorf("the copy has %d bytes and differs: %v", len(got), err)
	}
}

// Random changes between the passes: files change their type, gain and lose links and holes, and are renamed.
func TestPassesFollowChanges(t *testing.T) {
	base := t.TempDir()
	rapid.Check(t, func(r *rapid.T) {
		dir, err := os.MkdirTemp(base, "")
		c := &copier{t: t, source: filepath.Join(dir, "s"), target: filepath.Join(dir, "t")}
		must(r, err, os.Mkdir(c.source, 0o755), os.Mkdir(c.target, 0o755))
		name := rapid.Map(rapid.SampledFrom([]string{"a", "a.b", "a/a", "a/b", "a/b/c", "b", "b/a", "c"}),
			func(name string) string { return filepath.Join(c.source, name) })
		size := rapid.SampledFrom([]int64{0, 1, 4096, 5000, chunkBytes, chunkBytes + 4096, 5 * chunkBytes})
		for range 4 {
			for range rapid.IntRange(0, 12).Draw(r, "changes") {
				// Many changes do not apply to the file.
				_ = mutate(r, name.Draw(r, "path"), name.Draw(r, "other"), size)
			}
			c.pass(r, false)
			mustEqual(r, c.source, c.target)
		}
	})
}

func mutate(r *rapid.T, path, other string, size *rapid.Generator[int64]) error {
	switch rapid.IntRange(0, 10).Draw(r, "operation") {
	case 0:
		return os.MkdirAll(path, 0o755)
	case 1:
		return os.RemoveAll(path)
	case 2:
		return os.Rename(path, other)
	case 3:
		return os.Link(path, other)
	case 4:
		return os.Symlink("../missing/"+filepath.Base(other), path)
	case 5:
		return os.Truncate(path, size.Draw(r, "size"))
	case 6:
		return errors.Join(os.Chmod(path, 0o711), unix.Lsetxattr(path, "user.a", []byte(other), 0))
	case 7:
		f, err := os.OpenFile(path, os.O_WRONLY, 0)
		if err != nil {
			return err
		}
		defer f.Close()
		return errors.Join(unix.Lremovexattr(path, "user.a"), unix.Fallocate(int(f.Fd()),
			unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, size.Draw(r, "offset")&^4095, chunkBytes))
	}
	return writeAt(path, noise(rapid.Byte().Draw(r, "seed"), int(size.Draw(r, "length"))), size.Draw(r, "offset"))
}

// A store to a page that is already dirty does not change the file's ctime.
func TestWritesThroughMmapAreFound(t *testing.T) {
	t.Parallel()
	c := &copier{t: t, source: t.TempDir(), target: t.TempDir()}
	path := filepath.Join(c.source, "mapped")
	must(t, writeAt(path, noise(1, 1<<20), 0), writeAt(filepath.Join(c.source, "idle"), noise(2, 1<<20), 0))
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	must(t, err)
	defer f.Close()
	memory, err := unix.Mmap(int(f.Fd()), 0, 1<<20, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	must(t, err)
	memory[0]++
	time.Sleep(ctimeMargin + 100*time.Millisecond) // the sender trusts only older timestamps
	c.pass(t, false)
	memory[0]++
	must(t, unix.Munmap(memory))
	if sent := c.pass(t, true); sent != chunkBytes {
		t.Errorf("sent %d bytes", sent)
	}
	mustEqual(t, c.source, c.target)
}

// A container replaces a directory and a file with symbolic links to the host's files while the sender reads them.
func TestSourceNeverFollowsLinks(t *testing.T) {
	source, outside, spare := t.TempDir(), t.TempDir(), t.TempDir()
	const secret = "the host's secret"
	must(t, writeAt(filepath.Join(outside, "file"), []byte(secret), 0), os.Mkdir(filepath.Join(source, "dir"), 0o755),
		writeAt(filepath.Join(source, "dir/file"), []byte("data"), 0),
		writeAt(filepath.Join(source, "file"), []byte("x"), 0),
		os.Symlink(outside, filepath.Join(spare, "dir")), os.Symlink(outside+"/file", filepath.Join(spare, "file")))
	stop := make(chan struct{})
	var swapper sync.WaitGroup
	swapper.Go(func() {
		for {
			for _, name := range []string{"dir", "file"} {
				select {
				case <-stop:
					return
				default:
				}
				err := unix.Renameat2(unix.AT_FDCWD, filepath.Join(source, name), unix.AT_FDCWD,
					filepath.Join(spare, name), unix.RENAME_EXCHANGE)
				if err != nil {
					t.Error(err)
					return
				}
			}
		}
	})
	defer swapper.Wait()
	defer close(stop)
	for range 500 {
		var stream bytes.Buffer
		must(t, Send(t.Context(), &stream, source, Pass{Final: true}))
		if strings.Contains(stream.String(), secret) {
			t.Fatal("the stream contains a file from outside the volume")
		}
	}
}

func TestReceiveRejectsBadStreams(t *testing.T) {
	outside := t.TempDir()
	victim := filepath.Join(outside, "victim")
	must(t, writeAt(victim, []byte("unchanged"), 0))
	before := describe(t, outside)
	owned := func(e entry) *header {
		e.uid, e.gid, e.atime, e.mtime = uint32(os.Getuid()), uint32(os.Getgid()), time.Unix(1, 0), time.Unix(1, 0)
		return &header{entry: e}
	}
	file := func(path string, how change) *header {
		h := owned(entry{path: path, mode: unix.S_IFREG | 0o644})
		h.change = how
		return h
	}
	link := func(target string) *header { return owned(entry{path: "link", mode: unix.S_IFLNK, target: target}) }
	for name, write := range map[string]func(*encoder) error{
		"parent":   func(e *encoder) error { return e.header(file("../escaped", created)) },
		"absolute": func(e *encoder) error { return e.header(file(victim, modified)) },
		"through link": func(e *encoder) error {
			return errors.Join(e.header(link(outside)), e.header(file("link/new", created)))
		},
		"onto link": func(e *encoder) error {
			return errors.Join(e.header(link(victim)), e.header(file("link", modified)))
		},
		"directory onto link": func(e *encoder) error {
			return errors.Join(e.header(link(outside)),
				e.header(owned(entry{path: "link", mode: unix.S_IFDIR | 0o777})))
		},
		"remove through link": func(e *encoder) error {
			return errors.Join(e.header(link(outside)), e.text(frameRemove, "link/victim"))
		},
		"rename from outside": func(e *encoder) error { return e.rename(victim, "x") },
		"rename through link": func(e *encoder) error {
			return errors.Join(e.header(link(outside)), e.rename("link/victim", "link/x"))
		},
		"remove the root": func(e *encoder) error { return e.text(frameRemove, "") },
		"hard link": func(e *encoder) error {
			return errors.Join(e.header(link(outside)),
				e.header(owned(entry{path: "x", hardLink: true, target: "link/victim"})))
		},
		"chunk past the end": func(e *encoder) error {
			return errors.Join(e.header(file("x", created)), e.chunk(frameData, chunk{length: 1}), e.WriteByte(0))
		},
		"chunk that was never sent": func(e *encoder) error {
			h := file("x", created)
			h.size = 1
			return errors.Join(e.header(h), e.chunk(frameKeep, chunk{length: 1}))
		},
		"huge chunk": func(e *encoder) error {
			return errors.Join(e.header(file("x", created)), e.chunk(frameData, chunk{length: 1 << 40}))
		},
	} {
		var stream bytes.Buffer
		e := newEncoder(&stream)
		must(t, write(e), e.end())
		if err := Receive(&stream, t.TempDir(), io.Discard, &Progress{}); err == nil {
			t.Errorf("%s: the stream was accepted", name)
		}
		if after := describe(t, outside); after[""] != before[""] || after["/victim"] != before["/victim"] {
			t.Fatalf("%s: files outside the volume changed: %q", name, after)
		}
	}
}

func TestTruncatedStreamIsRejected(t *testing.T) {
	source := t.TempDir()
	must(t, writeAt(filepath.Join(source, "file"), []byte("content"), 0), os.Mkdir(filepath.Join(source, "dir"), 0o755))
	var stream bytes.Buffer
	must(t, Send(t.Context(), &stream, source, Pass{Final: true}))
	for size := range stream.Len() {
		err := Receive(bytes.NewReader(stream.Bytes()[:size]), t.TempDir(), io.Discard, &Progress{})
		if !errors.Is(err, io.ErrUnexpectedEOF) {
			t.Fatalf("%d of %d bytes: %v", size, stream.Len(), err)
		}
	}
}

func TestReceiverLearnsWhyTheSenderFailed(t *testing.T) {
	var stream bytes.Buffer
	sendErr := Send(t.Context(), &stream, filepath.Join(t.TempDir(), "missing"), Pass{Final: true})
	if err := Receive(&stream, t.TempDir(), io.Discard, &Progress{}); sendErr == nil || err == nil ||
		err.Error() != sendErr.Error() {
		t.Errorf("sender: %v, receiver: %v", sendErr, err)
	}
}

func TestMeasure(t *testing.T) {
	root := t.TempDir()
	data := filepath.Join(root, "data")
	must(t, writeAt(data, noise(1, 8192), 1<<30), os.Link(data, data+"2"))
	if u, err := Measure(t.Context(), root); err != nil || u.Files != 2 || u.Bytes < 8192 || u.Allocated > 1<<20 {
		t.Errorf("%+v, %v", u, err)
	}
}
