package treecopy

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"shoal/test/framework/need"
)

func export(t *testing.T, root string) []byte {
	t.Helper()
	var archive bytes.Buffer
	must(t, Export(t.Context(), &archive, root, "", func() error { return nil }))
	return archive.Bytes()
}

// importAll imports an archive without removing path components.
func importAll(t *testing.T, archive io.Reader, root string) error {
	_, err := Import(t.Context(), archive, root, 0)
	return err
}

func compress(t *testing.T, data []byte) []byte {
	var packed bytes.Buffer
	w := gzip.NewWriter(&packed)
	_, err := w.Write(data)
	must(t, err, w.Close())
	return packed.Bytes()
}

func TestImportRestoresAnExport(t *testing.T) {
	need.Root(t)
	source := everything(t)
	archive := export(t, source)
	for _, input := range [][]byte{archive, compress(t, archive)} {
		target := t.TempDir()
		must(t, importAll(t, bytes.NewReader(input), target))
		mustEqual(t, source, target)
	}
}

func TestArchivesOfGNUTar(t *testing.T) {
	need.Root(t)
	_, err := exec.LookPath("tar")
	need.Feature(t, "tar", err)
	source, imported, extracted := everything(t), t.TempDir(), t.TempDir()
	options := []string{"--xattrs", "--xattrs-include=*", "--numeric-owner"}
	archive, err := exec.Command("tar", append(options, "--format=pax", "--sparse", "-cC", source, ".")...).Output()
	must(t, err, importAll(t, bytes.NewReader(archive), imported))
	mustEqual(t, source, imported)

	// tar writes the zeros of an export, and lets files inherit a default ACL.
	must(t, os.Remove(filepath.Join(source, "sparse")), os.Remove(filepath.Join(source, "hole")),
		os.RemoveAll(filepath.Join(source, "acl")))
	extract := exec.Command("tar", append(options, "-xpC", extracted)...)
	extract.Stdin = bytes.NewReader(export(t, source))
	if out, err := extract.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	mustEqual(t, source, extracted)

	// The default format, without the parent directories, and with a file that is listed twice.
	imported = t.TempDir()
	nested := strings.Repeat("long-directory-name/", 20) + "file"
	archive, err = exec.Command("tar", "-cC", source, nested, "large", "large").Output()
	must(t, err, importAll(t, bytes.NewReader(archive), imported))
	if got, err := os.ReadFile(filepath.Join(imported, "large")); err != nil || !bytes.Equal(got, noise(1, 1<<20+123)) {
		t.Errorf("large has %d bytes: %v", len(got), err)
	}
}

func TestTruncatedArchiveIsRejected(t *testing.T) {
	source := t.TempDir()
	must(t, writeAt(filepath.Join(source, "a"), noise(1, 1024), 0),
		writeAt(filepath.Join(source, "b"), noise(2, 700), 0))
	archive := export(t, source)
	packed := compress(t, archive)
	for _, c := range []struct {
		input []byte
		step  int
	}{{archive, 256}, {packed, 97}, {packed[:len(packed)-1], len(packed) - 2}} {
		for size := c.step; size < len(c.input); size += c.step {
			if err := importAll(t, bytes.NewReader(c.input[:size]), t.TempDir()); !errors.Is(err, errTruncated) {
				t.Errorf("%d of %d bytes: %v", size, len(c.input), err)
			}
		}
	}
}

func TestFailedExportCannotBeImported(t *testing.T) {
	source := t.TempDir()
	must(t, writeAt(filepath.Join(source, "a"), noise(1, 2*bufferBytes), 0))
	var archive bytes.Buffer
	reject := func() error { return os.ErrExist }
	if err := Export(t.Context(), &archive, source, "", reject); !errors.Is(err, os.ErrExist) {
		t.Fatal(err)
	}
	if err := importAll(t, &archive, t.TempDir()); !errors.Is(err, errTruncated) {
		t.Error(err)
	}
}

func TestBadArchivesAreRejected(t *testing.T) {
	outside := t.TempDir()
	victim := filepath.Join(outside, "victim")
	must(t, writeAt(victim, []byte("unchanged"), 0))
	before := describe(t, outside)
	archive := func(headers ...tar.Header) []byte {
		var b bytes.Buffer
		w := tar.NewWriter(&b)
		for _, h := range headers {
			h.Uid, h.Gid, h.Mode = max(h.Uid, os.Getuid()), os.Getgid(), 0o777
			must(t, w.WriteHeader(&h))
		}
		must(t, w.Close())
		return b.Bytes()
	}
	link := tar.Header{Name: "link", Typeflag: tar.TypeSymlink, Linkname: outside}
	corrupt := compress(t, archive(link))
	corrupt[len(corrupt)-6]++
	for want, inputs := range map[string][][]byte{
		"not inside the volume": {
			archive(tar.Header{Name: "../escaped"}), archive(tar.Header{Name: "a/../../escaped"}),
			archive(tar.Header{Name: "/../escaped"}),
		},
		"no such file": {archive(tar.Header{Name: "x", Typeflag: tar.TypeLink, Linkname: victim})},
		"not a directory": {
			archive(link, tar.Header{Name: "link/victim"}), archive(link, tar.Header{Name: "link/a/b"}),
			archive(tar.Header{Name: ".", Typeflag: tar.TypeSymlink, Linkname: outside}),
		},
		"escapes":          {archive(link, tar.Header{Name: "x", Typeflag: tar.TypeLink, Linkname: "link/victim"})},
		"deeper than":      {archive(tar.Header{Name: strings.Repeat("a/", maxDepth) + "a"})},
		"out of range":     {archive(tar.Header{Name: "x", Uid: 1 << 32})},
		"is not supported": {archive(tar.Header{Name: "x", Typeflag: 'M'})},
		"after the end":    {slices.Concat(archive(link), archive(link))},
		"not a valid tar":  {noise(1, 4096), []byte("hello\n")},
		"archive is empty": {nil},
		"invalid checksum": {corrupt},
		"extended attribut": {archive(tar.Header{Name: "x",
			PAXRecords: map[string]string{xattrRecord + "bad.name": "1"}})},
	} {
		for i, input := range inputs {
			if err := importAll(t, bytes.NewReader(input), t.TempDir()); err == nil ||
				!strings.Contains(err.Error(), want) {
				t.Errorf("%s, archive %d: %v", want, i, err)
			}
		}
	}
	_, err := Import(t.Context(), bytes.NewReader(archive(tar.Header{Name: victim})), t.TempDir(), 0)
	must(t, err)
	// A later entry replaces the link itself, and not the file that the link points to.
	must(t, importAll(t, bytes.NewReader(archive(link, tar.Header{Name: "link", Typeflag: tar.TypeDir},
		tar.Header{Name: "file", Typeflag: tar.TypeSymlink, Linkname: victim}, tar.Header{Name: "file"})), t.TempDir()))
	if after := describe(t, outside); len(after) != 2 || after[""] != before[""] ||
		after["/victim"] != before["/victim"] {
		t.Errorf("files outside the volume changed: %q", after)
	}
}
