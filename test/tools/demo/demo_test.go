package demo

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"shoal/test/framework/load"
)

// played is a script whose claims hold and fail in every way, with the verdicts that they must get.
const played = `# One holds
whoami yes
stdout -count=1 'y.*'

# One has other output, and does not end the script
whoami no
stdout '^yes'
stdout 'no'

# One waits for what does not come
eventually yes 'whoami no'

# One comes too late
whoami yes
`

// hosts stands for labctl: its lab is an empty directory.
const hosts = `#!/bin/sh
case $3 in
up) mkdir "$2"; echo h1 192.0.2.1; echo h2 192.0.2.2; echo h3 192.0.2.3 ;;
down) rmdir "$2" ;;
esac
`

// program prints its argument, hangs, or does what Ctrl-C does.
const program = `#!/bin/sh
case $1 in
hang) exec sleep 1000 ;;
interrupt) kill -INT 0; exec sleep 1000 ;;
esac
echo "$1"
`

// TestRun plays scripts with such programs.
func TestRun(t *testing.T) {
	for _, test := range []struct {
		name, script string
		want         []string
	}{
		{"verdicts", played, []string{
			`passed +Three hosts`, `passed +One holds +yes\n`,
			`FAILED +One has other output.* does not match '\^yes'\n`,
			`FAILED +One waits .*this command failed`, `passed +No namespace`, `\n3 of 5 checks passed`,
		}},
		{"hangs", "# One hangs\nwhoami hang\n",
			[]string{`FAILED +One hangs +this command failed`, `\n2 of 3 checks passed`}},
		{"interrupted", "# One is not waited for\nwhoami interrupt\nwhoami too late\n", []string{
			`FAILED +One is not waited for +the demo was interrupted`, `passed +No namespace`,
			`\n2 of 3 checks passed`}},
	} {
		t.Run(test.name, func(t *testing.T) {
			text, err := play(t, test.script)
			if err == nil {
				t.Error("the exit status says that all claims held")
			}
			for _, pattern := range test.want {
				if !regexp.MustCompile(pattern).MatchString(text) {
					t.Errorf("no %s", pattern)
				}
			}
			if t.Failed() || strings.Contains(text, "too late") {
				t.Errorf("the runner printed\n%s", text)
			}
		})
	}
}

// play returns what the runner prints of a script.
func play(t *testing.T, script string) (string, error) {
	t.Helper()
	dir := t.TempDir()
	runner, err := os.ReadFile("run")
	if err != nil {
		t.Fatal(err)
	}
	for name, content := range map[string]string{
		"test/tools/demo/run": string(runner), "test/tools/demo/script": script, "bin/labctl": hosts,
		"bin/whoami": program,
	} {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(content), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	cmd := exec.Command(filepath.Join(dir, "test/tools/demo/run"))
	cmd.Env = append(os.Environ(), "LAB="+filepath.Join(dir, "lab"), "PATIENCE=2")
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// TestClaimsAboutRequestsCanFail holds the pattern below each "underload" of the script against what that prints when
// nothing was asked and when a request was lost.
func TestClaimsAboutRequestsCanFail(t *testing.T) {
	script, err := os.ReadFile("script")
	if err != nil {
		t.Fatal(err)
	}
	began := time.Now()
	at := func(ms int, failed string) load.Sample {
		then := began.Add(time.Duration(ms) * time.Millisecond)
		return load.Sample{Began: then, Ended: then.Add(time.Millisecond), Failed: failed}
	}
	line := func(samples ...load.Sample) string {
		return load.Measure(samples, began, began.Add(time.Second), began.Add(2*time.Second)).String()
	}
	all := line(at(500, ""), at(1500, ""))
	nothing, during := line(), line(at(500, "lost"), at(1500, ""))
	after := line(at(500, ""), at(1500, "lost"), at(1501, ""))
	claims := regexp.MustCompile(`(?m)^underload .*-- (.*)\nstdout '(.*)'$`).FindAllStringSubmatch(string(script), -1)
	if n := strings.Count(string(script), "\nunderload "); n == 0 || len(claims) != n {
		t.Errorf("%d of %d events have a claim", len(claims), n)
	}
	for _, claim := range claims {
		event, pattern := claim[1], regexp.MustCompile(claim[2])
		if !pattern.MatchString(all) || pattern.MatchString(nothing) || pattern.MatchString(after) {
			t.Errorf("%s: the claim does not depend on the requests afterwards: %s", event, pattern)
		}
		// Whoever is dead is asked until somebody notices.
		kills := strings.HasPrefix(event, "kill ") || strings.Contains(event, " cut ")
		if pattern.MatchString(during) != kills {
			t.Errorf("%s: a lost request changes the claim: %v", event, kills)
		}
	}
}
