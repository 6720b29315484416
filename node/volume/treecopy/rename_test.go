package treecopy

import (
	"os"
	"path/filepath"
	"testing"

	"pgregory.net/rapid"
)

func TestRenamedFilesSendOnlyChangedChunks(t *testing.T) {
	const size = 1 << 20
	for oldReceiver, want := range map[bool]int64{false: chunkBytes, true: 2 * size} {
		c := &copier{t: t, source: t.TempDir(), target: t.TempDir(), oldReceiver: oldReceiver}
		wal := func(name string) string { return filepath.Join(c.source, "wal", name) }
		must(t, os.Mkdir(wal(""), 0o755))
		for i, name := range []string{"1", "2", "3", "4"} {
			must(t, writeAt(wal(name), noise(byte(i), size), 0))
		}
		c.pass(t, false)
		must(t, os.Rename(wal("1"), wal("6")), os.Rename(wal("2"), wal("5")), os.Remove(wal("3")),
			writeAt(wal("6"), []byte("same inode and size"), size/2))
		if sent := c.pass(t, false); sent != want {
			t.Errorf("old receiver %t: sent %d bytes, want %d", oldReceiver, sent, want)
		}
		mustEqual(t, c.source, c.target)
		if sent := c.pass(t, true); sent != 0 {
			t.Errorf("old receiver %t: the next pass sent %d bytes", oldReceiver, sent)
		}
	}
}

// Large files are renamed, and are also linked, replaced, truncated and overwritten before the next pass.
func TestPassesFollowRenames(t *testing.T) {
	base := t.TempDir()
	rapid.Check(t, func(r *rapid.T) {
		dir, err := os.MkdirTemp(base, "")
		c := &copier{t: t, source: filepath.Join(dir, "s"), target: filepath.Join(dir, "t")}
		must(r, err, os.Mkdir(c.source, 0o755), os.Mkdir(c.target, 0o755))
		in := func(name string) string { return filepath.Join(c.source, name) }
		must(r, writeAt(in("a"), noise(1, renamedBytesMin), 0), writeAt(in("b"), noise(2, 5000), renamedBytesMin))
		name := rapid.Map(rapid.SampledFrom([]string{"a", "b", "c", "d", "c/a", "e"}), in)
		size := rapid.SampledFrom([]int64{0, 5000, renamedBytesMin, renamedBytesMin + 4096})
		for range 4 {
			c.pass(r, true)
			mustEqual(r, c.source, c.target)
			for range 3 { // many changes do not apply to the file
				_ = os.Rename(name.Draw(r, "from"), name.Draw(r, "to"))
				_ = mutate(r, name.Draw(r, "path"), name.Draw(r, "other"), size)
			}
		}
		must(r, os.RemoveAll(dir))
	})
}
