//go:build lab

package compat

import (
	"encoding/json"
	"errors"
	"fmt"
	"hash/fnv"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"shoal/test/framework/labtest"
)

// build is the netctl of one source tree, with the files of testdata/probe.
type build struct{ name, program string }

// buildProbe builds the netctl in source. The program stays in dir, so Go links it again only after a change.
func buildProbe(t *testing.T, name, source, dir string) build {
	t.Helper()
	replace := map[string]string{}
	// The names sort last, so that the probe's init function runs after those of netctl.
	for _, file := range []string{"probe.go", "templates.go"} {
		replace[filepath.Join(source, "cmd/netctl", "zz"+file)] = absolute(t, filepath.Join("testdata/probe", file))
	}
	overlay := filepath.Join(t.TempDir(), "overlay.json")
	if err := os.WriteFile(overlay, encode(map[string]any{"Replace": replace}), 0o600); err != nil {
		t.Fatal(err)
	}
	b := build{name, filepath.Join(dir, "netctl-probe")}
	cmd := exec.CommandContext(t.Context(), "go", "build", "-buildvcs=false", "-overlay", overlay, "-ldflags", "-s -w",
		"-o", b.program, "./cmd/netctl")
	cmd.Dir, cmd.Env = source, append(os.Environ(), "CGO_ENABLED=0", "GOGC=400")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("build the netctl of %s: %v\n%s", name, err, out)
	}
	return b
}

func absolute(t *testing.T, path string) string {
	t.Helper()
	path, err := filepath.Abs(path)
	if err != nil {
		t.Fatal(err)
	}
	return path
}

func encode(v any) []byte {
	raw, err := json.Marshal(v)
	if err != nil {
		panic(err)
	}
	return raw
}

// result is what one run of netctl did.
type result struct {
	Exit           int
	Stdout, Stderr string
	// Templates and Commands are the descriptions that testdata/probe produces.
	Templates [][]string
	Commands  []command
	Requests  []request
}

// workFiles is the content of netctl's working directory at the start of each run.
var workFiles = map[string]string{
	"file":         "a=b\n",
	"Dockerfile":   "FROM web\n",
	"compose.yaml": "services:\n  web:\n    image: web\n    ports: ['80:80']\n    dns: [10.0.0.5]\n",
}

// netctl is a running probe. Its root directory contains no other program and no file of the host, and its network
// namespace has no interfaces, so a generated value cannot reach anything but the mock daemon.
type netctl struct {
	root     string
	cmd      *exec.Cmd
	requests *os.File
	results  *os.File
	decoder  *json.Decoder
	stderr   strings.Builder
}

func newNetctl(t *testing.T, b build) *netctl {
	t.Helper()
	root, err := os.MkdirTemp("", "compat") // t.TempDir is too long for a socket's path
	if err != nil {
		t.Fatal(err)
	}
	n := &netctl{root: root}
	t.Cleanup(func() {
		n.stop()
		if err := os.RemoveAll(root); err != nil {
			t.Error(err)
		}
	})
	if os.Link(b.program, filepath.Join(root, "netctl")) != nil { // another file system
		if out, err := exec.Command("cp", b.program, filepath.Join(root, "netctl")).CombinedOutput(); err != nil {
			t.Fatalf("copy %s: %v: %s", b.program, err, out)
		}
	}
	if err := os.Mkdir(filepath.Join(root, "work"), 0o700); err != nil {
		t.Fatal(err)
	}
	return n
}

func (n *netctl) start() error {
	requests, toProbe, err := os.Pipe()
	if err != nil {
		return err
	}
	defer requests.Close()
	fromProbe, results, err := os.Pipe()
	if err != nil {
		return err
	}
	defer results.Close()
	n.requests, n.results, n.decoder = toProbe, fromProbe, json.NewDecoder(fromProbe)
	n.stderr.Reset()
	n.cmd = &exec.Cmd{
		Path: "/netctl", Dir: "/work", Env: append(environment(), "GOGC=800", "GOMAXPROCS=1"), Stderr: &n.stderr,
		ExtraFiles:  []*os.File{requests, results},
		SysProcAttr: &syscall.SysProcAttr{Chroot: n.root, Cloneflags: syscall.CLONE_NEWNET},
	}
	return n.cmd.Start()
}

// stop ends the probe, and returns its exit code if it had already exited.
func (n *netctl) stop() int {
	if n.cmd == nil || n.cmd.Process == nil {
		return 0
	}
	n.requests.Close()
	n.results.Close()
	_ = n.cmd.Process.Kill() // fails if the probe has exited
	_ = n.cmd.Wait()         // the caller judges the exit code
	code := n.cmd.ProcessState.ExitCode()
	n.cmd = nil
	return code
}

func environment() []string {
	return []string{"HOME=/work/home", "DOCKER_CONFIG=/work/home/.docker", "PATH=/none", "TMPDIR=/work", "TZ=UTC",
		"HTTP_PROXY=http://127.0.0.1:1", "HTTPS_PROXY=http://127.0.0.1:1",
		"DOCKER_CONTENT_TRUST_SERVER=https://127.0.0.1:1"}
}

// reset restores the working directory. It rewrites only what a command has changed.
func (n *netctl) reset() error {
	work := filepath.Join(n.root, "work")
	entries, err := os.ReadDir(work)
	for _, entry := range entries {
		if _, keep := workFiles[entry.Name()]; !keep || entry.IsDir() {
			err = errors.Join(err, os.RemoveAll(filepath.Join(work, entry.Name())))
		}
	}
	for name, content := range workFiles {
		if found, _ := os.ReadFile(filepath.Join(work, name)); string(found) != content {
			err = errors.Join(err, os.WriteFile(filepath.Join(work, name), []byte(content), 0o600))
		}
	}
	return err
}

// run runs a command line. Each line has its own socket, so a late request of an earlier line is never recorded.
func (n *netctl) run(l line, recorded recording) (r result, err error) {
	if err := n.reset(); err != nil {
		return r, err
	}
	if n.cmd == nil {
		if err := n.start(); err != nil {
			return r, fmt.Errorf("start netctl: %w", err)
		}
	}
	id := fnv.New32a()
	fmt.Fprint(id, l)
	socket := fmt.Sprintf("/%08x.sock", id.Sum32())
	d := &daemon{recorded: recorded, state: l.daemon}
	if l.daemon != absent {
		listener, err := net.Listen("unix", n.root+socket)
		if err != nil {
			return r, err
		}
		defer listener.Close()
		server := &http.Server{Handler: d}
		go func() { _ = server.Serve(listener) }() // ends with the listener
		defer server.Close()
	}
	env := append(append(environment(), "DOCKER_HOST=unix://"+socket), strings.Fields(l.env)...)
	_, err = n.requests.Write(encode(map[string]any{"Args": l.args, "Env": env, "Describe": l.args == nil}))
	if err = errors.Join(err, n.results.SetReadDeadline(time.Now().Add(labtest.Within(time.Minute)))); err == nil {
		err = n.decoder.Decode(&r)
	}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		n.stop()
		return r, errors.New("netctl did not exit")
	} else if err != nil { // netctl called os.Exit or crashed
		r.Exit = n.stop()
		r.Stderr = n.stderr.String()
	}
	r.Requests = d.received()
	return r, nil
}
