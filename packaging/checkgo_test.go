package packaging

import (
	"fmt"
	"go/version"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"shoal/test/framework/need"
)

// TestOlderGoWarns compares the script that make release runs with Go's own order of versions.
func TestOlderGoWarns(t *testing.T) {
	_, err := exec.LookPath("awk")
	need.Feature(t, "awk", err)
	module, err := os.ReadFile("../go.mod")
	if err != nil {
		t.Fatal(err)
	}
	selected := string(regexp.MustCompile(`(?m)^toolchain (\S+)`).FindSubmatch(module)[1])
	versions := []string{selected, "go1.9.20", "go1.100.0", "go2.0.0", version.Lang(selected) + "rc1", "go1.99rc1"}
	for patch := range 25 {
		versions = append(versions, fmt.Sprint(version.Lang(selected), ".", patch))
	}
	for _, used := range versions {
		for _, printed := range []string{used, used + " X:boringcrypto", "devel " + used + "-0123abcd"} {
			// The script is sourced, so that a function can replace the go command.
			script := `printed=$1; go() { [ "$*" = "env GOVERSION" ] && echo "$printed"; }; . "$0"`
			out, err := exec.Command("sh", "-c", script, "./check-go", printed).CombinedOutput()
			warned, older := strings.Contains(string(out), "Warning"), version.Compare(used, selected) < 0
			if err != nil || warned != older {
				t.Errorf("%s: got %q and the error %v, want a warning: %v", printed, out, err, older)
			}
		}
	}
}
