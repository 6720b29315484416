package treecopy

import (
	"archive/tar"
	"bytes"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"shoal/test/framework/need"
)

// shell runs a script in a directory, and returns what it writes to a pipe. The test is skipped without the programs.
func shell(t *testing.T, dir, script string, programs ...string) []byte {
	t.Helper()
	for _, program := range programs {
		_, err := exec.LookPath(program)
		need.Feature(t, program, err)
	}
	var stderr bytes.Buffer
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", script)
	cmd.Dir, cmd.Stderr = dir, &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v: %s", script, err, &stderr)
	}
	return out
}

// applicationData returns a directory that contains the directory "data" of an application. The owning group of "db"
// has less access than the ACL's mask, and "logs/old" lacks the default ACL of its directory.
func applicationData(t *testing.T) string {
	need.Root(t)
	dir := t.TempDir()
	shell(t, dir, `mkdir -p data/logs; cd data; echo rows >db; echo line >logs/old; ln -s db link
		setfacl -m u:1234:rw,u:daemon:r,g:daemon:r,g::-,o::- db; setfacl -d -m u:1234:rx logs
		chown -hR 999:998 .; chmod 2775 logs; chmod 755 .`, "setfacl")
	must(t, syscall.Setxattr(filepath.Join(dir, "data/db"), "user.a b%c", []byte("\x00\xff"), 0))
	return dir
}

// describeWithoutTimes is describe for archives whose timestamps have whole seconds.
func describeWithoutTimes(t *testing.T, root string) map[string]string {
	files, mtime := describe(t, root), regexp.MustCompile(`mtime \d+`)
	for name, text := range files {
		files[name] = mtime.ReplaceAllString(text, "")
	}
	return files
}

func TestImportRestoresWhatTarProgramsWrite(t *testing.T) {
	for _, c := range []struct {
		script string
		strip  int
	}{
		{script: "cd data; tar --acls --xattrs -c *"},
		{script: "tar --acls --xattrs --xattrs-exclude='system.*' --zstd -C data -c ."},
		{script: "tar --acls --xattrs --label=monday --listed-incremental=state -cj data", strip: 1},
		{script: "tar --xattrs -c ./data | pzstd", strip: 2},
		{script: "tar --xattrs -c data >a; head -c 3000 a | gzip; tail -c +3001 a | gzip", strip: 1},
		{script: "cd data; bsdtar -cf - *"},
		{script: "bsdtar -C data -czf - ."},
		{script: "bsdtar -C data -cjf - ."},
		{script: "bsdtar --zstd -cf - data", strip: 1},
		{script: "bsdtar -P -s ',^,/backup/,S' -cf - data", strip: 2},
	} {
		t.Run(c.script, func(t *testing.T) {
			dir, target := applicationData(t), t.TempDir()
			archive := shell(t, dir, c.script, "tar", "bsdtar", "zstd", "bzip2")
			warning, err := Import(t.Context(), bytes.NewReader(archive), target, c.strip)
			must(t, err)
			got, want := describeWithoutTimes(t, target), describeWithoutTimes(t, filepath.Join(dir, "data"))
			if !maps.Equal(got, want) || warning != "" {
				t.Errorf("warning %q\n got %q\nwant %q", warning, got, want)
			}
		})
	}
}

func TestImportExtractsAbsolutePathsBelowTheRoot(t *testing.T) {
	for _, program := range []string{"tar", "bsdtar"} {
		dir, target := t.TempDir(), t.TempDir()
		archive := shell(t, dir, `echo rows >db; ln db hard; ln -s "$PWD/db" soft; `+program+` -Pcf - "$PWD"`, program)
		warning, err := Import(t.Context(), bytes.NewReader(archive), target, 0)
		must(t, err)
		got, want := describeWithoutTimes(t, filepath.Join(target, dir)), describeWithoutTimes(t, dir)
		if !maps.Equal(got, want) || !strings.HasSuffix(warning, "--strip-components") {
			t.Errorf("%s: warning %q\n got %q\nwant %q", program, warning, got, want)
		}
	}
}

func TestImportAcceptsAnyPaddingAndRejectsDamage(t *testing.T) {
	dir := t.TempDir()
	must(t, writeAt(filepath.Join(dir, "file"), noise(1, 3000), 0))
	for _, program := range []string{"gzip", "zstd", "bzip2"} {
		archive := shell(t, dir, "tar -c file | "+program, "tar", program)
		for _, padding := range []int{0, 1, 2, 3, 4, 9, 10, 10239} {
			padded := append(bytes.Clone(archive), make([]byte, padding)...)
			if err := importAll(t, bytes.NewReader(padded), t.TempDir()); err != nil {
				t.Errorf("%s with %d zeros: %v", program, padding, err)
			}
		}
		flipped := bytes.Clone(archive)
		flipped[len(flipped)/2]++
		for damage, input := range map[string][]byte{
			"a changed byte": flipped, "the first half": archive[:len(archive)/2],
			"no checksum": archive[:len(archive)-4], "text at the end": append(bytes.Clone(archive), "Fatal: error"...),
		} {
			if err := importAll(t, bytes.NewReader(input), t.TempDir()); err == nil {
				t.Errorf("%s with %s was accepted", program, damage)
			}
		}
	}
}

func archiveOf(t *testing.T, headers ...tar.Header) *bytes.Buffer {
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	for _, h := range headers {
		must(t, w.WriteHeader(&h))
	}
	must(t, w.Close())
	return &archive
}

func TestDirectoriesWithoutEntriesTakeTheOwnerOfTheirFiles(t *testing.T) {
	need.Root(t)
	file := func(name string, owner int, mode int64) tar.Header {
		return tar.Header{Name: name, Uid: owner, Gid: owner, Mode: mode}
	}
	for name, c := range map[string]struct {
		files []tar.Header
		want  map[string]string
		warns bool
	}{
		"private files": {
			files: []tar.Header{
				file("lost+found/", 0, 0o700), file("PG_VERSION", 70, 0o600), file("base/1/2", 70, 0o600),
			},
			want: map[string]string{
				".": "70:70 700", "base": "70:70 700", "base/1": "70:70 700", "lost+found": "0:0 700",
			},
		},
		"the entry follows the files": {
			files: []tar.Header{file("a/b", 70, 0o640), file("a/", 0, 0o711), file("./", 5, 0o770)},
			want:  map[string]string{".": "5:5 770", "a": "0:0 711"},
		},
		"several users": {
			files: []tar.Header{file("anna/notes", 1000, 0o640), file("bob/notes", 1001, 0o644)},
			want:  map[string]string{".": "0:0 751", "anna": "1000:1000 750", "bob": "1001:1001 755"}, warns: true,
		},
	} {
		target := t.TempDir()
		must(t, os.Chmod(target, 0o751))
		warning, err := Import(t.Context(), archiveOf(t, c.files...), target, 0)
		if err != nil || (warning != "") != c.warns {
			t.Errorf("%s: warning %q: %v", name, warning, err)
		}
		for path, want := range c.want {
			var st syscall.Stat_t
			must(t, syscall.Stat(filepath.Join(target, path), &st))
			if got := fmt.Sprintf("%d:%d %o", st.Uid, st.Gid, st.Mode&0o7777); got != want {
				t.Errorf("%s: %s is %s, want %s", name, path, got, want)
			}
		}
	}
}

func TestImportNeverDropsFilesOrPermissions(t *testing.T) {
	need.Root(t)
	withRecord := func(record, value string) []tar.Header {
		return []tar.Header{{Name: "data/x", PAXRecords: map[string]string{record: value}}}
	}
	const base = "user::rw-,group::---,other::---,"
	for want, headers := range map[string][]tar.Header{
		"outside the directory":  {{Name: "data/x"}, {Name: "dump.rdb"}},
		"would merge":            {{Name: "a/x"}, {Name: "b/x"}},
		"no path in the archive": {},
		"not inside the volume":  {{Name: "../data/x"}},
		"NFSv4":                  withRecord("SCHILY.acl.ace", "everyone@:w::deny"),
		"no user named":          withRecord("SCHILY.acl.access", base+"mask::r--,user:no-such-user:r--"),
		"lacks the entry":        withRecord("SCHILY.acl.access", base+"user:5:r--"),
		"is invalid":             withRecord("SCHILY.acl.access", base+"mask:5:r--"),
	} {
		_, err := Import(t.Context(), archiveOf(t, headers...), t.TempDir(), 1)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", want, err)
		}
	}
	if err := importAll(t, strings.NewReader("\xfd7zXZ\x00\x00\x04"), t.TempDir()); !strings.Contains(fmt.Sprint(err),
		"`xz -dc`") {
		t.Errorf("xz: %v", err)
	}
	fromMac := archiveOf(t, withRecord(xattrRecord+"com.apple.provenance", "\x01")...)
	must(t, importAll(t, fromMac, t.TempDir()))
}

func TestImportRestoresAResticSnapshot(t *testing.T) {
	dir := applicationData(t)
	t.Setenv("RESTIC_REPOSITORY", filepath.Join(dir, "repository"))
	t.Setenv("RESTIC_CACHE_DIR", filepath.Join(dir, "cache"))
	t.Setenv("RESTIC_PASSWORD", "test")
	archive := shell(t, dir, "{ restic init; cd data; restic backup .; } >&2; restic dump latest /", "restic")
	target := t.TempDir()
	must(t, importAll(t, bytes.NewReader(archive), target))
	got, want := describeWithoutTimes(t, target), describeWithoutTimes(t, filepath.Join(dir, "data"))
	if !maps.Equal(got, want) {
		t.Errorf("\n got %q\nwant %q", got, want)
	}
}

func TestImportWarnsAboutALeadingDirectory(t *testing.T) {
	dir := t.TempDir()
	shell(t, dir, "mkdir -p srv/shop/pgdata other; touch srv/shop/pgdata/a srv/shop/pgdata/b other/c")
	advice := regexp.MustCompile(`--strip-components (\d+)$`)
	// The value is the only entry in the volume's root after the user has followed the advice, or "" without advice.
	for files, want := range map[string]string{
		"srv/shop": "pgdata", "-C srv shop": "pgdata", "-C srv ./shop/": "pgdata", "other/c": "c",
		"-C srv/shop .": "", "srv other": "", "-C other c": "", "-C other ./c": "", "-T /dev/null": "",
	} {
		archive := shell(t, dir, "tar -cf - "+files, "tar")
		warning, err := Import(t.Context(), bytes.NewReader(archive), t.TempDir(), 0)
		must(t, err)
		match := advice.FindStringSubmatch(warning)
		if (match != nil) != (want != "") {
			t.Errorf("tar %s: the warning is %q", files, warning)
		}
		if match == nil {
			continue
		}
		strip, err := strconv.Atoi(match[1])
		must(t, err)
		target := t.TempDir()
		warning, err = Import(t.Context(), bytes.NewReader(archive), target, strip)
		if _, missing := os.Stat(filepath.Join(target, want)); err != nil || missing != nil || warning != "" {
			t.Errorf("tar %s without %d components: %q, %v, %v", files, strip, warning, err, missing)
		}
		if strings.Contains(files, " ./") { // the first component is only the dot
			warning, err = Import(t.Context(), bytes.NewReader(archive), t.TempDir(), 1)
			if err != nil || !strings.HasSuffix(warning, match[0]) {
				t.Errorf("tar %s without 1 component: %q, %v", files, warning, err)
			}
		}
	}
}
