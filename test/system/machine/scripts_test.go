//go:build lab

package machine

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"shoal/test/framework/labtest"
	"shoal/test/framework/need"
)

// timeout limits each script command, including all attempts of the commands "until" and "outside".
const timeout = 4 * time.Minute

// TestMachine runs the scripts in which Shoal shares the machine with dockerd. On arm64, it runs a shorter script.
func TestMachine(t *testing.T) {
	dir := "testdata"
	if arch == "arm64" {
		dir = "testdata/arm64"
	}
	start(t, product(t)).play(t, dir)
}

// TestWithoutDockerd runs the scripts in which Shoal is the only daemon of a machine that is in no swarm.
func TestWithoutDockerd(t *testing.T) {
	clients := filepath.Join(labtest.Cache(t), "clients", "builder", "bin")
	if _, err := os.Stat(clients); err != nil {
		need.Feature(t, "machine", fmt.Errorf("%w: test/tools/setup/packages machine installs it with micromamba", err))
	}
	files := product(t)
	files["root/redis.tar"] = filepath.Join(labtest.Cache(t), "machine", "redis.tar")
	files["usr/local/bin/docker"] = filepath.Join(clients, "docker")
	for _, plugin := range []string{"docker-buildx", "docker-compose"} {
		files["usr/local/lib/docker/cli-plugins/"+plugin] = filepath.Join(clients, plugin)
	}
	start(t, files).play(t, "testdata/without-dockerd")
}

// product returns the package, the sample image and the sample program for arm64, by their paths on the machine.
func product(t *testing.T) map[string]string {
	packages, err := filepath.Glob(filepath.Join(labtest.Program(t, "release"), "shoal_*_"+arch+".deb"))
	if err != nil || len(packages) != 1 {
		t.Fatalf("packages %v, %v: run make release", packages, err)
	}
	return map[string]string{
		"root/shoal.deb": packages[0], "root/whoami.tar": labtest.Program(t, "whoami.tar"),
		"root/arm64/whoami": labtest.Program(t, "linux-arm64/whoami"),
	}
}

// play runs the scripts of a directory. It writes what they type and what the machine answers to a file beside the
// disk, which has the name of the test.
func (m *machine) play(t *testing.T, dir string) {
	scripts, err := filepath.Glob(filepath.Join(dir, "*.txtar"))
	if err != nil {
		t.Fatal(err)
	}
	if m.session, err = os.Create(filepath.Join(m.files, t.Name()+".txt")); err != nil {
		t.Fatal(err)
	}
	defer m.session.Close()
	t.Logf("the session's text is in %s", m.session.Name())
	defer m.diagnose(t)
	for _, script := range scripts {
		if t.Failed() {
			return // the others need what this one should have left
		}
		testscript.RunT(labtest.OneByOne{T: t}, testscript.Params{
			Files: []string{script},
			Cmds: map[string]func(*testscript.TestScript, bool, []string){
				"machine": m.machine, "until": m.until, "outside": m.outside, "reboot": m.reboot, "put": m.put,
			},
		})
	}
}

// diagnose adds the machine's state to the transcript of a failed test, because the machine is discarded.
func (m *machine) diagnose(t *testing.T) {
	if !t.Failed() {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	const line = "systemctl list-jobs --no-pager; ps -eo pid,stat,wchan:20,time,args; journalctl --no-pager -b -n 200"
	fmt.Fprintln(m.session, "machine#", line)
	if err := m.run(ctx, line, nil, m.session, m.session); err != nil {
		t.Logf("failed to read the machine's state: %v", err)
	}
}

// put FILE copies a file of the script to the same path below the machine's /root.
func (m *machine) put(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: put FILE")
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	text := ts.ReadFile(args[0])
	ts.Check(m.run(ctx, "install -D -m 644 /dev/stdin "+args[0], strings.NewReader(text), ts.Stdout(), ts.Stderr()))
	fmt.Fprintf(m.session, "machine# cat %s\n%s", args[0], text)
}

// machine COMMAND... runs a command line on the machine.
func (m *machine) machine(ts *testscript.TestScript, neg bool, args []string) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	line := strings.Join(args, " ")
	fmt.Fprintln(m.session, "machine#", line)
	err := m.run(ctx, line, nil, io.MultiWriter(ts.Stdout(), m.session), io.MultiWriter(ts.Stderr(), m.session))
	if (err == nil) == neg {
		ts.Fatalf("%v", err)
	}
}

// until PATTERN COMMAND... runs a command line on the machine until it succeeds and its output matches.
func (m *machine) until(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: until PATTERN COMMAND...")
	}
	line := strings.Join(args[1:], " ")
	fmt.Fprintln(m.session, "machine#", line)
	m.repeat(ts, args[0], func(ctx context.Context, out io.Writer) error { return m.run(ctx, line, nil, out, out) })
}

// outside PORT PATTERN asks a port of the machine from outside until the answer matches; ! outside PORT: the port does
// not answer.
func (m *machine) outside(ts *testscript.TestScript, neg bool, args []string) {
	var port int
	if len(args) == 0 {
		ts.Fatalf("usage: outside PORT PATTERN")
	}
	if _, err := fmt.Sscan(args[0], &port); err != nil || m.ports[port] == 0 {
		ts.Fatalf("port %s is not forwarded", args[0])
	}
	url := fmt.Sprintf("http://127.0.0.1:%d/", m.ports[port])
	fmt.Fprintf(m.session, "outside$ GET http://machine:%d/\n", port)
	if neg {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		if err := get(ctx, url, ts.Stdout()); err == nil {
			ts.Fatalf("port %d answers", port)
		}
		return
	}
	m.repeat(ts, args[1], func(ctx context.Context, out io.Writer) error { return get(ctx, url, out) })
}

// reboot restarts the machine as somebody does who types reboot, and waits until it is up again.
func (m *machine) reboot(ts *testscript.TestScript, _ bool, _ []string) {
	boot := func(then string) string {
		var id bytes.Buffer
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		if m.run(ctx, "cat /proc/sys/kernel/random/boot_id"+then, nil, &id, io.Discard) != nil {
			return ""
		}
		return id.String()
	}
	before := boot("")
	fmt.Fprintln(m.session, "machine# systemctl reboot")
	_ = boot("; systemctl reboot") // the connection may end first
	for end := time.Now().Add(bootTime); ; time.Sleep(time.Second) {
		if id := boot(""); id != "" && id != before {
			break
		}
		if time.Now().After(end) {
			ts.Fatalf("the machine does not come back")
		}
	}
	m.awaitBoot(context.Background(), ts.Fatalf)
}

// repeat runs a command until it succeeds and its output matches the pattern.
func (m *machine) repeat(ts *testscript.TestScript, pattern string, run func(context.Context, io.Writer) error) {
	wanted, err := regexp.Compile("(?m)" + pattern)
	ts.Check(err)
	for end := time.Now().Add(timeout); ; time.Sleep(time.Second) {
		var out bytes.Buffer
		ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
		err := run(ctx, &out)
		cancel()
		if err == nil && wanted.Match(out.Bytes()) {
			fmt.Fprint(io.MultiWriter(ts.Stdout(), m.session), out.String())
			return
		}
		if time.Now().After(end) {
			ts.Fatalf("no %q: %v, at last:\n%s", pattern, err, out.String())
		}
	}
}

func get(ctx context.Context, url string, out io.Writer) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	answer, err := (&http.Client{Transport: &http.Transport{DisableKeepAlives: true}}).Do(request)
	if err != nil {
		return err
	}
	defer answer.Body.Close()
	_, err = io.Copy(out, answer.Body)
	return err
}
