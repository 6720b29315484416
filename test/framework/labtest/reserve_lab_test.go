//go:build lab

package labtest

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"shoal/test/framework/lab"
)

var exitLab = lab.Config{Hosts: 1, Dir: "/run/shoal-exit", Prefix: "sexit", Subnet: "10.78.1.0/24"}

// TestLabIsRemovedAfterACrash runs itself in a child process that exits without running its cleanups.
func TestLabIsRemovedAfterACrash(t *testing.T) {
	const child, crashed = "SHOAL_TEST_CHILD", "crashing with a lab"
	if os.Getenv(child) != "" {
		Up(t, exitLab)
		go panic(crashed)
		select {}
	}
	Features(t)
	cmd := exec.Command(os.Args[0], "-test.run", "^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), child+"=1")
	if out, err := cmd.CombinedOutput(); !strings.Contains(string(out), crashed) {
		t.Fatalf("the child did not crash: %v\n%s", err, out)
	}
	l, err := lab.New(exitLab)
	if err != nil {
		t.Fatal(err)
	}
	Eventually(t, 30*time.Second, "the lab is removed", func() error {
		left, err := l.Leftovers()
		if len(left) > 0 {
			return fmt.Errorf("left behind: %q", left)
		}
		return err
	})
}
