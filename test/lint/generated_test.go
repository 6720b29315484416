package lint

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"shoal/test/framework/need"
)

// TestGenerated runs each command that makes a package's programs for the kernel, and compares its output with what is
// in the repository.
func TestGenerated(t *testing.T) {
	_, err := exec.LookPath("clang-14")
	need.Feature(t, "clang", err)
	commands, err := filepath.Glob("../../*/*/generate")
	if err != nil || len(commands) < 2 {
		t.Fatalf("commands: %v, %v", commands, err)
	}
	for _, command := range commands {
		pkg := filepath.Dir(command)
		t.Run(filepath.Base(pkg), func(t *testing.T) {
			dir := t.TempDir()
			if out, err := exec.Command(command, "-output-dir", dir).CombinedOutput(); err != nil {
				t.Fatalf("generate: %v: %s", err, out)
			}
			made, err := os.ReadDir(dir)
			if err != nil || len(made) != 2 {
				t.Fatalf("made %v, %v; want two files", made, err)
			}
			for _, file := range made {
				want, err := os.ReadFile(filepath.Join(dir, file.Name()))
				if err != nil {
					t.Fatal(err)
				}
				if have, err := os.ReadFile(filepath.Join(pkg, file.Name())); err != nil || !bytes.Equal(have, want) {
					t.Errorf("%s is not what the source gives (%v): run go generate ./%s", file.Name(), err, pkg[6:])
				}
			}
		})
	}
}
