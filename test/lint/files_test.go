package lint

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"shoal/test/framework/need"
)

// fileMax is the size in bytes above which no file belongs in the repository.
const fileMax = 1 << 20

// TestFiles refuses large files, and files that are not text: programs that somebody has built, archives, dumps. The
// programs for the kernel are the exception, since users have no compiler for them, and so are the manual's
// pictures.
func TestFiles(t *testing.T) {
	need.Feature(t, "git", exec.Command("git", "-C", "../..", "rev-parse", "--git-dir").Run())
	out, err := exec.Command("git", "-C", "../..", "ls-files", "-z").Output()
	if err != nil {
		t.Fatalf("list the repository's files: %v", err)
	}
	files := strings.Split(strings.TrimSuffix(string(out), "\x00"), "\x00")
	if len(files) < 50 {
		t.Fatalf("only %d files were found", len(files))
	}
	for _, name := range files {
		content, err := os.ReadFile(filepath.Join("../..", name))
		if os.IsNotExist(err) {
			continue // removed, and not committed yet
		}
		if err != nil {
			t.Error(err)
			continue
		}
		if complaint := unwanted(name, content); complaint != "" {
			t.Errorf("%s %s: take it out with git rm --cached", name, complaint)
		}
	}
}

// unwanted says why a file does not belong in the repository, "" if it does.
func unwanted(name string, content []byte) string {
	switch {
	case len(content) > fileMax:
		return "is larger than 1 MB"
	case strings.HasPrefix(name, "docs/") && bytes.HasPrefix(content, []byte("\x89PNG")):
	case bytes.IndexByte(content, 0) >= 0 && !strings.HasSuffix(name, "_bpfel.o"):
		return "is not text"
	}
	return ""
}

func TestUnwanted(t *testing.T) {
	for name, content := range map[string][]byte{
		"mesh": []byte("\x7fELF\x02\x01\x01\x00"), "docs/figures.txt": bytes.Repeat([]byte("x"), fileMax+1),
	} {
		if unwanted(name, content) == "" {
			t.Errorf("%s is accepted", name)
		}
	}
	if why := unwanted("dataplane/socklb/program_bpfel.o", []byte("\x7fELF\x02\x01\x01\x00")); why != "" {
		t.Errorf("a program for the kernel %s", why)
	}
}
