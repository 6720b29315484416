package treecopy

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	"pgregory.net/rapid"

	"shoal/test/framework/need"
)

// abridgedPass runs a pass into a tree that shares files. It returns the size of the stream.
func (c *copier) abridgedPass(t fataler) int {
	t.Helper()
	var stream, abridged, predicted, manifest bytes.Buffer
	time.Sleep(c.margin + time.Millisecond)
	must(t, Send(c.t.Context(), &stream, c.source, c.nextPass()))
	must(t, Abridge(&abridged, &stream, c.nextPass().Manifest, &predicted))
	size := abridged.Len()
	target := Target{Root: c.target, Previous: c.nextPass().Manifest, Shared: true}
	must(t, target.Receive(&abridged, &manifest, &Progress{}))
	if c.manifest = manifest.Bytes(); !bytes.Equal(c.manifest, predicted.Bytes()) {
		t.Fatalf("the sender and the receiver have different manifests")
	}
	return size
}

// rotate makes the other tree equal to the target, and then makes it the target. It returns the former target.
func (c *copier) rotate(t fataler, other string, expectChanges bool) (newest string) {
	t.Helper()
	must(t, Target{Root: other, Shared: true}.Share(c.t.Context(), c.target, expectChanges))
	newest, c.target = c.target, other
	return newest
}

// No change of one generation may affect the other generation. Only XFS can clone files.
func TestSharedGenerationsFollowChanges(t *testing.T) {
	t.Parallel()
	disk := mountXFS(t, "320m")
	bases := []string{t.TempDir(), disk}
	rapid.Check(t, func(r *rapid.T) {
		base := rapid.SampledFrom(bases).Draw(r, "base")
		c := &copier{t: t, source: disk + "/s", target: base + "/0", margin: testMargin}
		other := base + "/1"
		for _, dir := range []string{c.source, c.target, other} {
			must(r, os.RemoveAll(dir), os.Mkdir(dir, 0o755))
		}
		must(r, os.Mkdir(c.source+"/d", 0o755), writeAt(c.source+"/a", noise(1, inPlaceBytesMin+5000), 0),
			writeAt(c.source+"/d/a", noise(2, listBytesMin), 0), os.Link(c.source+"/d/a", c.source+"/e"))
		name := rapid.Map(rapid.SampledFrom([]string{"a", "a", "b", "d/a", "e", "d", "b/a", "d/b"}),
			func(name string) string { return filepath.Join(c.source, name) })
		size := rapid.SampledFrom([]int64{0, 1, 5000, chunkBytes, listBytesMin + 4096, inPlaceBytesMin + 1})
		c.abridgedPass(r)
		for range 3 {
			before := describeWith(r, c.target, contentOf)
			other = c.rotate(r, other, rapid.Bool().Draw(r, "expect changes"))
			mustMatch(r, before, describeWith(r, c.target, contentOf))
			for range rapid.IntRange(0, 4).Draw(r, "changes") {
				_ = mutate(r, name.Draw(r, "path"), name.Draw(r, "other"), size) //nolint:errcheck // Many do not apply.
			}
			if rapid.IntRange(0, 3).Draw(r, "rebuild") == 0 {
				var manifest bytes.Buffer
				must(r, Rebuild(t.Context(), c.target, other, c.nextPass().Key, &manifest))
				c.manifest = manifest.Bytes()
			}
			c.abridgedPass(r)
			mustMatch(r, describeWith(r, c.source, contentOf), describeWith(r, c.target, contentOf))
			mustMatch(r, before, describeWith(r, other, contentOf))
		}
	})
}

func inodeOf(t *testing.T, path string) uint64 {
	var st unix.Stat_t
	must(t, unix.Lstat(path, &st))
	return st.Ino
}

// After a restart of the sender, every file is compared again. That must not end the sharing.
func TestFilesStaySharedUntilTheyChange(t *testing.T) {
	need.Root(t)
	c := &copier{t: t, source: everything(t), target: t.TempDir(), margin: time.Millisecond}
	c.pass(t, true)
	newest := c.rotate(t, t.TempDir(), true)
	mustEqual(t, c.source, c.target)
	must(t, writeAt(c.source+"/sparse", []byte("changed"), 8192), unix.Chmod(c.source+"/acl.conf", 0o600))
	before := describe(t, newest)
	c.abridgedPass(t)
	mustEqual(t, c.source, c.target)
	mustMatch(t, before, describe(t, newest))
	for name, want := range map[string]bool{
		"/large": true, "/hole": true, "/program": true, "/acl/with": true, "/sparse": false, "/acl.conf": false,
	} {
		if shared := inodeOf(t, newest+name) == inodeOf(t, c.target+name); shared != want {
			t.Errorf("%s is shared: %t", name, shared)
		}
	}
}

func TestChangingFileIsUpdatedInPlace(t *testing.T) {
	c := &copier{t: t, source: t.TempDir(), target: t.TempDir(), margin: testMargin}
	other := t.TempDir()
	for i := range 2 {
		must(t, writeAt(c.source+"/table", noise(byte(i), 2*inPlaceBytesMin), 0))
		c.abridgedPass(t)
		other = c.rotate(t, other, true)
	}
	mustEqual(t, c.source, c.target)
	if inodeOf(t, c.target+"/table") == inodeOf(t, other+"/table") {
		t.Error("the next pass would have to copy the whole file")
	}
	other = c.rotate(t, other, true)
	if inodeOf(t, c.target+"/table") != inodeOf(t, other+"/table") {
		t.Error("the file still uses space twice after it has stopped changing")
	}
}

func TestAbridgedStreamOmitsUnchangedFiles(t *testing.T) {
	c := newXFSCopier(t)
	for _, name := range []string{"a", "b", "d", "e"} {
		must(t, writeAt(filepath.Join(c.source, name), noise(1, 4<<20), 0))
	}
	c.abridgedPass(t)
	must(t, writeAt(c.source+"/c", noise(2, 1000), 0))
	if size := c.abridgedPass(t); size > 1300 {
		t.Errorf("a new file of 1,000 bytes took %d bytes", size)
	}
	mustEqual(t, c.source, c.target)
}

func TestRunBeyondTheManifestIsRejected(t *testing.T) {
	stream := bytes.NewReader([]byte{frameRun, 0, 2, frameEnd})
	if err := Receive(stream, t.TempDir(), io.Discard, &Progress{}); err == nil {
		t.Error("the stream was accepted")
	}
}
